"""The decisions of ``claims``, as pure functions of values: no I/O, no clock, no randomness."""
