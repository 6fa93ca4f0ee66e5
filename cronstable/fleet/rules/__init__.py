"""Pure rules for merging and encoding the runs of several nodes."""
