"""The commands that repeat occurrences or give them up. Start at ``rerun.py``, then ``backfill.py``."""
