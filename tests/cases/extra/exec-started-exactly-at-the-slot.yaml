id: started-exactly-at-the-slot
source: house rule
kind: exec
like: not-on-startup
input:
  how: clock
  job:
    schedule: '*/10 * * * *'
  daemon_started_at: '12:10:00'
  steps: []
  run_s: 700
expected:
  starts:
  - '12:20:00'
why: An occurrence at the very moment of the daemon's start does not run.
