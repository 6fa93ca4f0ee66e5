"""The decision logic of occurrence claims. It uses no I/O, clock or randomness."""
