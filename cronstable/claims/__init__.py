"""Claims: one run of each occurrence, whichever node leads."""
