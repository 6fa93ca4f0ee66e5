"""Reports, check-ins, metrics, traces and SLA checks for runs."""
