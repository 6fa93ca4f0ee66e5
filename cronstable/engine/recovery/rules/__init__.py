"""The pure rules of ``recovery``. They use no I/O, clock or randomness."""
