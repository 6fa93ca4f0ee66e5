id: env-file-becomes-wrong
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
  - file:
    - x.env
    - |
      nonsense
  - log: cannot be used
  - file:
    - x.env
    - |
      A=3
  - log: '[tick stdout] A=3.'
  files:
    x.env: |
      A=1
expected:
  log_lacks:
  - Traceback
why: Runs fail only while the env_file is invalid.
