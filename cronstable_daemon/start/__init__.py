"""Starts the daemon on this machine, or says why it does not start. Start at ``serve.py``."""
