"""The rules of pools and parents."""
