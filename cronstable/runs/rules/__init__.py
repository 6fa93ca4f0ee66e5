"""The decisions of ``runs``, as pure functions of values: no I/O, no clock, no randomness."""
