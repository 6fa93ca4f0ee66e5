"""Reports what no failed run shows, such as a late job, a stuck run, a silent node or a failing store.

Each file is one monitor. Start at ``feature.py``, which lists them.
"""
