"""Starts, signals and reaps local processes. Start at ``spawn.py``, and see docs/design/processes.md."""
