"""The daemon's own signals, streams, processes and names on this machine, and small tools for its tasks."""
