"""The HTTP server: listeners, TLS, authentication and responses."""
