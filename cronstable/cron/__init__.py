"""Schedules: parsing, the search for occurrences, descriptions and lint. Start at ``Schedule`` in ``expression.py``."""
