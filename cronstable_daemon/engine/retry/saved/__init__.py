"""Keeps this daemon's retries where they outlive it. Start at ``states.py``, which has the table of their states."""
