"""The plugins that ship in the host's wheel, one folder or module each. The host runs without them.

Start at ``cronstable/plugin/builtins.py``, which lists them in loading order. ``remote`` and ``simulator`` add only
commands. ``smtp_errors`` and ``templating`` are not plugins. They are helpers of the notifiers.
"""
