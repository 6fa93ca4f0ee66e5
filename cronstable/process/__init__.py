"""Processes of this machine: starting, ending and reaping them."""
