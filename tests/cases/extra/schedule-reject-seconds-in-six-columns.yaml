id: reject-seconds-in-six-columns
source: house rule
kind: schedule
input:
  schedule: '*/5 * * * * 0'
  timezone: UTC
expected:
  rejected: true
  message_must_name:
  - the job name
  - the offending expression
  - the field
  - a hint
why: The sixth column is the year, not the second, and 0 is not a valid year.
