"""The command ``cronstable state``."""
