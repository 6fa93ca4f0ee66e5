"""Checks that a gossip cluster tells what it loses. Whole daemons run on the plugin's in-memory network."""
