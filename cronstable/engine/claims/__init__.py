"""Starts each occurrence at most once, whichever node leads. Start at ``local.py``. See docs/design/claims.md."""
