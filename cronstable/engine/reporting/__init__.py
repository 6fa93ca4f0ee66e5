"""Sends and resends reports (``reports.py``), and has alerts, metrics and SLA checks. See docs/design/results.md."""
