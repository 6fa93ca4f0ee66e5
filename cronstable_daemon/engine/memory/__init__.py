"""What this node knows of its runs in memory: active runs, recent rows and output. Start at ``active.py``."""
