"""The core: the stages of a run, from its schedule to its report. Start at ``dispatcher.py``, and then ``ending.py``.

docs/design/overview.md has the diagram. ``advisers.py`` has all that the core asks of the features.
"""
