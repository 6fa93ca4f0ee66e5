"""The plugins in the host's wheel that use only the public API, one folder or module each.

``smtp_errors`` and ``templating`` are not plugins. They are helpers of the notifiers.
"""
