"""The core: the stages of a run, from its schedule to its report. Start at ``dispatcher.py``, and then ``ending.py``.

README.md follows a run through the code. ``advisers.py`` has all that the engine asks of the features.
"""
