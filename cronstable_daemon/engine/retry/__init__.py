"""Retries failed runs, also across restarts and nodes. Start at ``manager.py``.

The files here keep each job's retry sequence in memory and start its attempts. ``saved/`` stores the retries that this
daemon holds. ``scan/`` finds the stored retries that no daemon holds.
"""
