"""Lets attempts wait for a pool or a parent job. Start at ``controller.py``. See README.md."""
