"""The built-in plugins. Like other plugins, they import only ``cronstable.api`` and ``cronstable.leadership``."""
