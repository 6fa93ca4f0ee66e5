"""The decisions of ``election``, as pure functions of values: no I/O, no clock, no randomness."""
