id: equal-range-weekday-name
source: house rule
kind: schedule
input:
  schedule: 0 0 * * mon-1
  timezone: UTC
  start: '2026-06-01T00:00:00Z'
  count: 2
expected:
  fires_utc:
  - '2026-06-08T00:00:00Z'
  - '2026-06-15T00:00:00Z'
why: The ends of a range are compared after names are resolved.
