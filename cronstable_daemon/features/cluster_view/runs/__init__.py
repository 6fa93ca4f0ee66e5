"""Shares each node's runs as updates, through the state store or the peer exchange. Start at ``sharing.py``."""
