"""Pure rules for stored state. They use no I/O, clock or randomness."""
