"""The communication between nodes: shared runs and output, node statuses, cancellations and calls to the leader."""
