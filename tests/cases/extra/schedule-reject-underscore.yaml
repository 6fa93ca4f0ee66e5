id: reject-underscore
source: house rule
kind: schedule
input:
  schedule: 1_0 * * * *
  timezone: UTC
expected:
  rejected: true
  message_must_name:
  - the job name
  - the offending expression
  - the field
why: Python accepts underscores in numbers, but cron does not.
