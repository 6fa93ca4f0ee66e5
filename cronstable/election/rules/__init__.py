"""The decision logic of leader election. It uses no I/O, clock or randomness. Start at ``lease.py``."""
