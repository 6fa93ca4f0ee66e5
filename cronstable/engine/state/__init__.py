"""The client of the state store, and what it stores: history, run lists, slots, counters and output."""
