"""Converts the schedule of Celery beat to jobs."""
