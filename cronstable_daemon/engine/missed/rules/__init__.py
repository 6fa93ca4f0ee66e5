"""The pure rules of ``missed``. They use no I/O, clock or randomness. Start at ``missed.py``."""
