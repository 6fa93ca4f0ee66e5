"""What the web API tells, made from the host's snapshot."""
