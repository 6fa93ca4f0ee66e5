"""Repeats past occurrences, and keeps a manual run and a retry from doing the same work.

Start at ``rerun_planner.py`` for the former, and at ``coordinator.py`` for the latter.
"""
