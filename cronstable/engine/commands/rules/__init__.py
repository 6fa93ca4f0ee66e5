"""The pure rules of ``commands``. They use no I/O, clock or randomness."""
