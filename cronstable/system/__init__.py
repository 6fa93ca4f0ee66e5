"""The clocks, files, secrets, threads, HTTP and TLS of this machine, and small tools for concurrent tasks.

The modules can be read in any order. Start at ``clock.py``, the only one that reads the time.
"""
