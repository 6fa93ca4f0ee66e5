"""Runs: from the decision to start one to its result."""
