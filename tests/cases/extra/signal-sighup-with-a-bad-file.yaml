id: sighup-with-a-bad-file
source: house rule
kind: signal
like: sighup-reloads
input:
  how: daemon
  jobs:
  - name: tick
    command: echo tick
    schedule: '* * * * * * *'
    captureStdout: true
  steps:
  - log: '[tick stdout] tick'
  - file:
    - cronstable.yaml
    - |
      jobs: [
  - signal: HUP
  - log: stays in force
  - mark: stays in force
  - log: '[tick stdout] tick'
    times: 2
  - signal: TERM
expected:
  exit_code: 0
  log_lacks:
  - Traceback
why: The old jobs keep running if the edited file is invalid.
