"""Reports what no failed run shows, such as a late job, a stuck run, a silent node or a failing store.

Start at ``feature.py``, which lists the monitors. Each has its own file. ``announcer.py`` sends for three of them.
"""
