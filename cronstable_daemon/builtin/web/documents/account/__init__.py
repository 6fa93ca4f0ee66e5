"""The account of a period, and the commands that repair it. Start at ``period.py``."""
