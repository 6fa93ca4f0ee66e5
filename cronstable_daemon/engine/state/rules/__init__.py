"""The pure rules of ``state``. They use no I/O, clock or randomness. Start at ``records.py``."""
