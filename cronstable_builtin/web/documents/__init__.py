"""Builds the response bodies of the HTTP API from host snapshots."""
