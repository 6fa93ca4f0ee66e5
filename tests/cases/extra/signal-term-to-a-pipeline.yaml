id: term-to-a-pipeline
source: house rule
kind: signal
like: term-reaches-group-not-only-shell
input:
  how: daemon
  jobs:
  - name: pipe
    command: sh -c 'trap "echo got; exit 0" TERM; echo up; while :; do sleep 0.1; done' | cat
    schedule: '@yearly'
    captureStdout: true
  steps:
  - start: pipe
  - log: '[pipe stdout] up'
  - cancel: pipe
  - ended:
    - pipe
    - cancelled
expected:
  log_has:
  - '[pipe stdout] up'
why: Every process of a pipeline gets the signal.
