"""Builds the response bodies of the HTTP API from host snapshots. Start at ``as_json.py``."""
