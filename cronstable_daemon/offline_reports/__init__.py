"""Sends a message through the reporters without a running daemon, for ``test-alert`` and a refused start."""
