"""Finds the occurrences that are not done, and lets an operator dismiss them.

Start at ``histories.py``, which collects the rows of the whole cluster. ``JobHistory`` in ``model/account/`` judges
them, and ``undone.py`` keeps the result in memory. ``versions.py`` knows how the jobs were defined before an edit.
"""
