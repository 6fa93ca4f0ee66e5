"""The ``http`` runner. Its schema is in ``builtin/jobs.py``, so nothing here is imported unless a job uses it."""
