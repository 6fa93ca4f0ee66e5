"""The pure rules of ``schedule``. They use no I/O, clock or randomness. Start at ``reboot.py``."""
