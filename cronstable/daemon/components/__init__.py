"""The components of a daemon. Each exists in every daemon, and is idle while the configuration lacks its section."""
