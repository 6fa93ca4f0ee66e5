"""Reports what no failed run shows: a late job, a stuck run, a silent node, a failing store or a stalled stream.

Each file is one monitor. Start at ``feature.py``, which lists them.
"""
