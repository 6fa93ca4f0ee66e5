id: sigint-twice-ends-runs
source: house rule
kind: signal
like: sigint-same-as-sigterm
input:
  how: daemon
  jobs:
  - name: long
    command: UNIQUE & wait
    schedule: '@yearly'
    captureStdout: true
  steps:
  - start: long
  - living: 1
  - signal: INT
  - log: 'stopping: no new runs'
  - signal: INT
expected:
  exit_code: 0
  processes_left: 0
  log_lacks:
  - Traceback
why: A second SIGINT ends the runs, as a second SIGTERM does.
