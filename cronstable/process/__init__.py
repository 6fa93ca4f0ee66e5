"""Starts, signals and reaps local processes. Start at ``spawn.py``, and see README.md."""
