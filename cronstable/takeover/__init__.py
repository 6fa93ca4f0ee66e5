"""Moves durable runs, which outlive their daemon in an engine, between daemons. See docs/design/takeover.md."""
