"""Pure rules for idempotency keys."""
