"""The pure rules of ``monitors``. They use no I/O, clock or randomness. Start at ``lateness.py``."""
