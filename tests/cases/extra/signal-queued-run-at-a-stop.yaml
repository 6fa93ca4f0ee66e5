id: queued-run-at-a-stop
source: house rule
kind: signal
like: sigterm-drains
input:
  how: daemon
  jobs:
  - name: one
    command: echo in; while [ ! -e gate ]; do sleep 0.05; done
    schedule: '@yearly'
    captureStdout: true
    concurrencyPolicy: Queue
  steps:
  - start: one
  - log: '[one stdout] in'
  - start: one
  - signal: TERM
  - log: 'stopping: no new runs'
  - file:
    - gate
    - ''
expected:
  exit_code: 0
  log_count:
    '[one stdout] in': 1
why: A queued run is not started during shutdown.
