"""Builds the engine's components, and starts, reloads and stops them. Start at ``daemon.py``."""
