"""The plugin contract (descriptors, protocols, hooks) and the code that finds and loads plugins.

Start at ``hookspecs.py`` for what a plugin can provide, and at ``manager.py`` for how it is loaded.
"""
