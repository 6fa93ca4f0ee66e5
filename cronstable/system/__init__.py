"""Clocks, files, threads and HTTP of this machine."""
