"""The pure rules of ``gate``. They use no I/O, clock or randomness. Start at ``pauses.py``."""
