"""What this node knows of its runs in memory: active runs, decisions, rows and output. Start at ``recorder.py``."""
