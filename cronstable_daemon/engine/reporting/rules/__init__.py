"""The pure rules of ``reporting``. They use no I/O, clock or randomness. Start at ``alerts.py``."""
