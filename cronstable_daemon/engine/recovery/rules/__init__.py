"""The pure rules of ``recovery``. They use no I/O, clock or randomness. Start at ``heartbeats.py``."""
