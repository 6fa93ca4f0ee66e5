"""Finds the stored retries that no daemon holds, and resumes or ends them. Start at ``loop.py``."""
