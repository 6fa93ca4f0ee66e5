"""The protocols and values that the host and its plugins share. Start at ``Host`` in ``host.py``."""
