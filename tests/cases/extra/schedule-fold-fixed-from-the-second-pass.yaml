id: fold-fixed-from-the-second-pass
source: house rule
kind: schedule
input:
  schedule: 0,30 1,2 * * *
  timezone: Europe/London
  start: '2026-10-25T01:10:00Z'
  count: 3
expected:
  fires_utc:
  - '2026-10-25T02:00:00Z'
  - '2026-10-25T02:30:00Z'
  - '2026-10-26T01:00:00Z'
why: A search that starts in the repeated hour does not repeat the run of its first pass.
