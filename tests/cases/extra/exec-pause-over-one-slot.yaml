id: pause-over-one-slot
source: house rule
kind: exec
like: resume-after-long-pause
input:
  how: clock
  job:
    schedule: '*/5 * * * *'
  daemon_started_at: '12:03:20'
  steps:
  - after_s: 10
    pause_s: 300
  run_s: 900
expected:
  starts:
  - '12:10:00'
  - '12:15:00'
why: An occurrence during a pause is skipped and not caught up.
