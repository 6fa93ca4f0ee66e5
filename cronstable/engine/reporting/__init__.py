"""Reports, alerts, metrics and SLA checks. See docs/design/results.md."""
