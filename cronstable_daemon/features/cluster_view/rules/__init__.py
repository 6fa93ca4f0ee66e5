"""The pure rules of ``cluster_view``. They use no I/O, clock or randomness. Start at ``messages.py``."""
