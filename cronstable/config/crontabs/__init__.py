"""Reads crontabs, builds their jobs, and tells which command a line stands for. Start at ``reader.py``."""
