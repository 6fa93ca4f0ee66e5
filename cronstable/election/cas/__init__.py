"""A complete lease backend on top of any store that has compare-and-swap. Start at ``backend.py``."""
