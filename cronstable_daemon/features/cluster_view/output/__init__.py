"""Reads the output of a run on any node. Start at ``run_output.py``."""
