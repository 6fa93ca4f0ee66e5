id: pause-that-ends-before-the-slot
source: house rule
kind: exec
like: resume-after-long-pause
input:
  how: clock
  job:
    schedule: '*/5 * * * *'
  daemon_started_at: '12:03:20'
  steps:
  - after_s: 1
    pause_s: 60
  run_s: 400
expected:
  starts:
  - '12:05:00'
  - '12:10:00'
why: A pause between two occurrences skips neither.
