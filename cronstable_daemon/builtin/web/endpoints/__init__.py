"""The routes of the HTTP API and their handlers. Start at ``queries.py``."""
