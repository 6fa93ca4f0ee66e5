"""The daemon, which is built on the host ``cronstable``. None of its names is public. Start at ``assembly.py``."""
