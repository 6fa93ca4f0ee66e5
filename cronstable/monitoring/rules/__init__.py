"""The decisions of ``monitoring``, as pure functions of values: no I/O, no clock, no randomness."""
