"""Decides whether a job may start here: it is enabled, not paused, and the election allows it. Start at ``gate.py``."""
