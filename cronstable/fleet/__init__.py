"""Shares runs between nodes, so that any node can answer for the cluster. For display only."""
