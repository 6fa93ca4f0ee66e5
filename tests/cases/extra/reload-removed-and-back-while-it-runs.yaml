id: removed-and-back-while-it-runs
source: house rule
kind: reload
like: removed-job-running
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
    - name: other
      command: 'true'
      schedule: '@yearly'
      captureStdout: true
  - signal: HUP
  - gone: long
  - config:
    - name: long
      command: echo in; while [ ! -e gate ]; do sleep 0.05; done
      schedule: '@yearly'
      captureStdout: true
      concurrencyPolicy: Forbid
  - signal: HUP
  - there: long
  - refused: long
  - file:
    - gate
    - ''
  - ended:
    - long
    - success
expected:
  log_lacks:
  - Traceback
why: A job that is removed and added again keeps its active run.
