id: started-a-second-before
source: house rule
kind: exec
like: not-on-startup
input:
  how: clock
  job:
    schedule: '*/10 * * * *'
  daemon_started_at: '12:09:59'
  steps: []
  run_s: 700
expected:
  starts:
  - '12:10:00'
  - '12:20:00'
why: An occurrence one second after the daemon's start still runs.
