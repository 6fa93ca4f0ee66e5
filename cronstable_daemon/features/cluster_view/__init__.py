"""Gives each node a view of the others: their runs, their output and their statuses. Start at ``feature.py``.

The other features build on it. ``shared_runs.py`` answers their questions about runs. ``requests/handlers.py`` and
``statuses/leader_calls.py`` pass them the requests of other nodes.
"""
