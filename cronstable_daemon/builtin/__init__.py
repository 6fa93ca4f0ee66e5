"""The plugins in the host's wheel that use only the public API, one folder or module each.

``answers``, ``smtp_errors`` and ``templating`` are not plugins. They are helpers of the web and of the notifiers.
"""
