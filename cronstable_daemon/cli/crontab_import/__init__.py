"""Moves jobs from cron: ``cronstable import crontab`` starts at ``command.py``, and ``switch`` at ``switch.py``."""
