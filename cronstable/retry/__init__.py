"""Retries of failed runs, also across restarts and nodes."""
