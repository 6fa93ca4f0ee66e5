id: env-file-gone-and-back
source: house rule
kind: reload
like: env-file-change
input:
  how: daemon
  jobs:
  - name: tick
    command: echo A=$A.
    schedule: '* * * * * * *'
    captureStdout: true
    env_file: x.env
  steps:
  - log: '[tick stdout] A=1.'
  - remove: x.env
  - log: cannot be used
  - file:
    - x.env
    - |
      A=2
  - log: '[tick stdout] A=2.'
  files:
    x.env: |
      A=1
expected:
  log_lacks:
  - Traceback
why: A run without its variables fails, and the next one has them.
