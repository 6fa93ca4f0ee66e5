"""Computes the next occurrences of jobs, ranges of past ones, and their ids. Start at ``due.py``.

It uses no I/O, clock or randomness.
"""
