"""The pure rules of ``retry``. They use no I/O, clock or randomness. Start at ``sequence.py``."""
