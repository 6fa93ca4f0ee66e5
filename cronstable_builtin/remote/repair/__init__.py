"""The commands that repeat occurrences or give them up."""
