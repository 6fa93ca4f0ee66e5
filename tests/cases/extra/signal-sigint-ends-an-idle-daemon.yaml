id: sigint-ends-an-idle-daemon
source: house rule
kind: signal
like: sigint-same-as-sigterm
input:
  how: daemon
  jobs:
  - name: a
    command: 'true'
    schedule: '@yearly'
    captureStdout: true
  steps:
  - signal: INT
expected:
  exit_code: 0
  log_lacks:
  - Traceback
why: An idle daemon exits at once.
