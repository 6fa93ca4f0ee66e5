"""Starts, signals and reaps local processes. See docs/design/processes.md."""
