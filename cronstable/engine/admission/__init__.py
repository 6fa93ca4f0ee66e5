"""Lets attempts wait for a pool or a parent job. Start at ``admissions.py``. See README.md."""
