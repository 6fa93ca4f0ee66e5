"""The pure rules of ``peers``. They use no I/O, clock or randomness."""
