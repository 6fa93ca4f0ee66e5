"""The record of who has done what. Start at ``log.py``. ``records.py`` and ``wording.py`` are pure."""
