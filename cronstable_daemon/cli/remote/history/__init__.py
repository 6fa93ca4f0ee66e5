"""``cronstable audit`` and ``cronstable runs``, which show the past of many jobs. Start at ``audit.py``."""
