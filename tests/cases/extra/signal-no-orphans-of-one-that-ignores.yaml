id: no-orphans-of-one-that-ignores
source: house rule
kind: signal
like: no-orphans-after-daemon-exit
input:
  how: daemon
  jobs:
  - name: long
    command: trap '' TERM INT HUP; UNIQUE & UNIQUE; UNIQUE
    schedule: '@yearly'
    captureStdout: true
  steps:
  - start: long
  - living: 2
  - signal: TERM
  - log: 'stopping: no new runs'
  - signal: TERM
expected:
  exit_code: 0
  processes_left: 0
why: A job that ignores SIGTERM is killed.
