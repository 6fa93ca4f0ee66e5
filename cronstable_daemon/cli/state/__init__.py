"""``cronstable state``, which inspects, checks, backs up and migrates a state store. Start at ``commands.py``."""
