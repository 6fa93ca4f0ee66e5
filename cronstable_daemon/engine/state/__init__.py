"""The client of the state store, and what it stores: history, run lists, slots and output. Start at ``client.py``."""
