"""``cronstable import cronjob``."""
