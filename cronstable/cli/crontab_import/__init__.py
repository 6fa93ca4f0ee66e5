"""``cronstable import crontab``. Start at ``command.py``."""
