"""Starts each occurrence at most once, whichever node leads. See docs/design/claims.md."""
