"""Assembles the core and the features into a daemon, and runs it. Start at ``assembly.py``."""
