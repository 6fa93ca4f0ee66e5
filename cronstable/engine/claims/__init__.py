"""Starts each occurrence at most once, whichever node leads. Start at ``local.py``. See README.md."""
