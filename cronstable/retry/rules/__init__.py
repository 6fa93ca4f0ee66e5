"""Pure rules for retries. They use no I/O, clock or randomness."""
