"""Carries a request to one other node, and its answer back. Start at ``messenger.py``."""
