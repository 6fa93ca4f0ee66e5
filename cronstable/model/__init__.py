"""Value types and pure helpers that all other packages share."""
