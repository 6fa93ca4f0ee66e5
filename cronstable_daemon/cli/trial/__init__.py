"""``cronstable try``, which runs one attempt of a job without a daemon. Start at ``command.py``.

``attempt.py`` connects the daemon's own runners, and has no rule of its own about how a job runs.
"""
