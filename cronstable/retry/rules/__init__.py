"""The decisions of ``retry``, as pure functions of values: no I/O, no clock, no randomness."""
