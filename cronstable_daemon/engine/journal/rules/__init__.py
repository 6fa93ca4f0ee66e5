"""The pure rules of ``journal``. They use no I/O, clock or randomness. Start at ``row_order.py``."""
