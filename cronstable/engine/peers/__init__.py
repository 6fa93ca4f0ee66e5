"""What nodes ask and tell each other: their runs, their output, their status and calls to the leader."""
