"""The state store's client, and what is kept there."""
