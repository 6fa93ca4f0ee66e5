"""Retries failed runs, also across restarts and nodes. Start at ``retries.py``."""
