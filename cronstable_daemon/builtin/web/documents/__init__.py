"""Builds the response bodies of the HTTP API from host snapshots. Start at ``jobs.py``, then ``runs.py``."""
