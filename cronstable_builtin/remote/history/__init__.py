"""The commands about the past of many jobs."""
