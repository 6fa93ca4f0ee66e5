"""Finds and decides the gaps of a cluster with a claim log.

Start at ``detector.py``.
"""
