"""The commands that use the HTTP API of a running node. Start at ``node_options.py``, and then ``cancel.py``."""
