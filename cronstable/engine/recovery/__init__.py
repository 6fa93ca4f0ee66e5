"""Adopts the runs of other daemons, or records them as interrupted. See docs/design/interrupted-runs.md."""
