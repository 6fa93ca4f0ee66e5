"""The pure rules of ``memory``. They use no I/O, clock or randomness. Start at ``row_order.py``."""
