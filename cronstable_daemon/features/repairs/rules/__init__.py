"""The pure rules of ``repairs``. They use no I/O, clock or randomness. Start at ``reruns.py``."""
