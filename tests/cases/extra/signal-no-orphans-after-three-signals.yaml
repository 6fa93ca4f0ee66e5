id: no-orphans-after-three-signals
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
  - name: more
    command: trap '' TERM INT HUP; UNIQUE & UNIQUE; UNIQUE
    schedule: '@yearly'
    captureStdout: true
  steps:
  - start: long
  - start: more
  - living: 4
  - signal: TERM
  - log: 'stopping: no new runs'
  - signal: STOP  # Otherwise the daemon may already be exiting when the third signal is sent.
  - signal: INT
  - signal: TERM
  - signal: CONT
expected:
  exit_code: 0
  processes_left: 0
  log_lacks:
  - Traceback
why: Repeated stop signals leave no orphans.
