"""The commands that use the HTTP API of a running node, and their client."""
