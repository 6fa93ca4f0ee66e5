"""The pure rules of ``claims``. They use no I/O, clock or randomness. Start at ``log.py``."""
