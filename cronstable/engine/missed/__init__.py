"""Notices downtime, and catches up or reports the occurrences that fell into it. Start at ``downtime.py``."""
