"""The parts of the daemon that are built on the engine. Each has a ``feature.py``. See README.md."""
