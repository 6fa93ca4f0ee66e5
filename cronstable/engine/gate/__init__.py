"""Decides whether a job may start on this node: it is enabled, not paused, and the election allows it."""
