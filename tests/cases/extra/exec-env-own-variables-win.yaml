id: env-own-variables-win
source: house rule
kind: exec
like: env-precedence
input:
  how: run
  job:
    command: echo $CRONSTABLE_JOB_NAME
    env_file: x.env
    environment:
    - key: CRONSTABLE_JOB_NAME
      value: job
    variables:
      CRONSTABLE_JOB_NAME: real
    captureStdout: true
  files:
    x.env: |
      CRONSTABLE_JOB_NAME=file
expected:
  outcome: success
  stdout: 'real

    '
why: The configuration cannot override the variables that identify a run.
