"""Durable state: the store client, run history, active runs, slots, counters and archived output."""
