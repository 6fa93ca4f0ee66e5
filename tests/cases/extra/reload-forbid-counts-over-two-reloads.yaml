id: forbid-counts-over-two-reloads
source: house rule
kind: reload
like: reload-while-long-job-runs
input:
  how: daemon
  jobs:
  - name: long
    command: echo in; while [ ! -e gate ]; do sleep 0.05; done
    schedule: '@yearly'
    captureStdout: true
    concurrencyPolicy: Forbid
  steps:
  - start: long
  - log: '[long stdout] in'
  - config:
    - name: long
      command: echo other; while [ ! -e gate ]; do sleep 0.05; done
      schedule: '@yearly'
      captureStdout: true
      concurrencyPolicy: Forbid
  - signal: HUP
  - log: reloaded
  - refused: long
  - file:
    - gate
    - ''
  - ended:
    - long
    - success
  - start: long
  - log: '[long stdout] other'
  - signal: TERM
expected:
  exit_code: 0
why: An active run counts for Forbid even after its job's definition changed.
