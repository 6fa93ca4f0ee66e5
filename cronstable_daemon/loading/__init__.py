"""Loads the configuration on this machine, also if a file is broken or a share hangs. Start at ``loaders.py``."""
