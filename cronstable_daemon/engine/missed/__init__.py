"""Notices downtime, and catches up or reports the missed runs.

Start at ``downtime/detector.py``, or at ``log_gaps/detector.py`` for a cluster with a claim log.

A *gap* is a range of times whose occurrences were not handled when they were due. To *decide* a gap is to give each
occurrence a late run, or a history row that records its skip. The *backlog* holds the late runs until they start.

A *claimed* job starts through the claim log. An *elected* job starts on the node that the election picks, with or
without a log. A job with ``onMissed`` has a *checkpoint*, which stores its last decided occurrence. The *job-set
snapshot* stores which jobs a daemon had *in force*, that is, loaded and scheduled. A time was handled *early* if a
clock that was ahead made it fall due too soon.
"""
