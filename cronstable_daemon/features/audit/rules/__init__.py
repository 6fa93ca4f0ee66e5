"""The pure rules of ``audit``. They use no I/O, clock or randomness. Start at ``undone.py``."""
