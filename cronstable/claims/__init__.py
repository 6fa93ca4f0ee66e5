"""Claims ensure that each occurrence starts at most once, whichever node leads. See docs/design/claims.md."""
