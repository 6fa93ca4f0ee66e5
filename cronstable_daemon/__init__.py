"""The daemon, which is built on the host ``cronstable``. None of its names is public. Start at ``assembly.py``."""

CALLS_PLUGINS = True
"""Tells ``cronstable.plugin.bugs`` to skip our frames when it looks for the line at which a plugin has failed."""
