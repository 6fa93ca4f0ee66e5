"""Assembles the components into a daemon and runs it. Start reading at ``assembly.py``."""
