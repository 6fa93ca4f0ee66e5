"""``cronstable test-alert``, which sends a sample through each reporter. Start at ``command.py``."""
