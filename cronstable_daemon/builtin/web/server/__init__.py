"""The HTTP server: listeners, TLS, authentication and responses. Start at ``app.py``."""
