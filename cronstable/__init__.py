"""cronstable: a cron daemon whose replicas agree on who runs each occurrence."""

__version__ = "3.1.0"
