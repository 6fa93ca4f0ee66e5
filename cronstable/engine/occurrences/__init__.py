"""Computes the next occurrences of jobs, and ranges of past ones. It uses no I/O, clock or randomness."""
