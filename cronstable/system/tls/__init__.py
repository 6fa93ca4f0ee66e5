"""TLS for the clients of plugins and of the host. Start at ``loader.py``, which builds a context from the settings."""
