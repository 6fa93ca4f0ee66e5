"""The pure rules of ``admission``. They use no I/O, clock or randomness. Start at ``queue.py``."""
