"""Sends and resends reports, and has alerts and metrics. Start at ``reports.py``. See README.md."""
