"""What this node knows of its runs in memory: active runs, decisions, recent rows and output."""
