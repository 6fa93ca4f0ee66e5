"""Pure rules for scheduling. They use no I/O, clock or randomness."""
