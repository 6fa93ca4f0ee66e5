"""Finds and decides the gaps of the jobs that need no claim. Start at ``detector.py``.

A job has two kinds of gap. Its *downtime* lies before this daemon's start. A *late gap* holds occurrences that the
scheduler noticed too late, as after a suspension or a clock jump. A *visit* is one try at deciding a job's gaps.
"""
