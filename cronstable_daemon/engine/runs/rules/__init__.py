"""The pure rules of ``runs``. They use no I/O, clock or randomness. Start at ``outcome.py``."""
