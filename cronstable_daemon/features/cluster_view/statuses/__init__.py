"""Exchanges node statuses, which carry pauses and calls to the leader. Start at ``status_exchange.py``."""
