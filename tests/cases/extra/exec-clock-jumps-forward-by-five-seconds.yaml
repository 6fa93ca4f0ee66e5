id: clock-jumps-forward-by-five-seconds
source: house rule
kind: exec
like: clock-jumps-forward
input:
  how: clock
  job:
    schedule: '* * * * *'
  daemon_started_at: '12:03:50'
  steps:
  - after_s: 7
    step_clock: 5
  run_s: 70
expected:
  starts_at_least: 1
  starts_at_most: 2
why: A clock correction of a few seconds loses no occurrence.
