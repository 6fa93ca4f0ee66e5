"""Reads this machine's crontabs as its cron does, for the import, the switch and the check of the moved lines."""
