id: queue-survives-crash
source: house rule
kind: exec
like: forbid-survives-crash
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
  - start: one
  - refused: one
  - kill: true
  - file:
    - gate
    - ''
  - restart: true
  - start: one
  - ended:
    - one
    - success
expected: {}
why: A run queued before a crash does not block later runs.
