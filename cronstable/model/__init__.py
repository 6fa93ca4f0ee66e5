"""Value types and pure helpers that all other packages share. Start at ``job.py``, then ``runs.py``."""
