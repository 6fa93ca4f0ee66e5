"""Pure rules for monitoring. They use no I/O, clock or randomness."""
