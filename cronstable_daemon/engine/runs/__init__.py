"""Starts a run, follows its process or runner, and ends it. Start at ``launcher.py``."""
