"""Cron expressions: parsing, the search for occurrences, descriptions and lint."""
