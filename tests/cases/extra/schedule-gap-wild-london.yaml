id: gap-wild-london
source: house rule
kind: schedule
input:
  schedule: '*/30 1 * * *'
  timezone: Europe/London
  start: '2026-03-28T12:00:00Z'
  count: 2
expected:
  fires_utc:
  - '2026-03-30T00:00:00Z'
  - '2026-03-30T00:30:00Z'
why: A star minute skips the missing hour, also where the gap begins at 01:00 UTC.
