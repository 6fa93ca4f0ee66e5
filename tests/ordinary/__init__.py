"""Checks that one orderly event costs no work.

A seed draws jobs and one event (``plan``). Whole daemons run the jobs twice, without and with the event (``run``).
``story`` answers what the user asked for and what really ran, and ``judge`` compares the two runs.

    python -m tests.ordinary --seeds 0-100
    python -m tests.ordinary --seeds 17 --verbose --job report
"""
