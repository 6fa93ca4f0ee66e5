"""The same stories on four set-ups. See docs/design/testing.md."""
