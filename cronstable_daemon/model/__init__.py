"""Value types and pure rules that the daemon's packages share, and that no plugin needs."""
