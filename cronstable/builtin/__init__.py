"""The plugins that the host needs: the schemas of its own sections, and the memory store. Start at ``jobs.py``.

Like other plugins, they import only ``cronstable.api`` and ``cronstable.leadership``.
"""
