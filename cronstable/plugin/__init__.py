"""The plugin contract (descriptors, protocols, hooks) and the code that finds and loads plugins."""
