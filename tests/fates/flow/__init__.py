"""Checks pools and ``after`` under the same faults, beside the same promises.

``plan`` draws graphs and pools, ``world`` notes who waits, and ``pools``, ``order`` and ``waits`` judge.

    python -m tests.fates --flow --setup all --seeds 0-200
"""
