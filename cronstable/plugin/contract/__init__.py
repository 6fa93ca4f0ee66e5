"""What the host and its plugins promise each other."""
