"""The HTTP server under the web API: listeners, TLS, authentication, responses."""
