"""Limits the host to the jobs of one token. The handlers that are built on it need no filter of their own."""
