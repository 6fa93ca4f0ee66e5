"""Starts each occurrence at most once, whichever node leads. Start at ``client.py``. See README.md."""
