id: reboot-again-after-a-restart
source: house rule
kind: exec
like: reboot-once
input:
  how: daemon
  jobs:
  - name: boot
    command: echo up
    schedule: '@reboot'
    captureStdout: true
  steps:
  - log: '[boot stdout] up'
  - kill: true
  - restart: true
  - log: '[boot stdout] up'
    times: 2
expected:
  log_count:
    '[boot stdout] up': 2
why: Without an election, each start of the daemon counts as a reboot.
