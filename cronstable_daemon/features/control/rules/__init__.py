"""The pure rules of ``control``. They use no I/O, clock or randomness. Start at ``cancelling.py``."""
