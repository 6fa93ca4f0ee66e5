"""Checks a configuration, and words its findings.

Start at ``validate.py``, which checks it against the schema. Most other modules check one subject beyond the schema.
"""
