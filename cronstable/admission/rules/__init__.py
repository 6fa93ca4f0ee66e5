"""The pure rules of admission."""
