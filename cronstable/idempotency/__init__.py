"""Turns repeated deliveries of one start request into one run."""
