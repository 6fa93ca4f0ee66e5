"""Pure rules for runs. They use no I/O, clock or randomness."""
