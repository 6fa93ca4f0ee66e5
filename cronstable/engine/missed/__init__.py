"""Notices downtime (``downtime.py``, or ``log_gaps.py`` with a claim log), and catches up or reports the missed runs.

A *gap* is a range of times whose occurrences were not handled when they were due. To *decide* a gap is to give each
occurrence a late run, or a history row that records its skip. The *backlog* holds the late runs until they start.
"""
