"""Builds the engine's components. Start at ``build.py``.

Each exists in every daemon, and is idle while the configuration lacks its section.
"""
