id: reboot-job-added-by-a-reload
source: house rule
kind: exec
like: reboot-once
input:
  how: daemon
  jobs:
  - name: a
    command: 'true'
    schedule: '@yearly'
    captureStdout: true
  steps:
  - config:
    - name: a
      command: 'true'
      schedule: '@yearly'
      captureStdout: true
    - name: boot
      command: echo up
      schedule: '@reboot'
      captureStdout: true
    - name: beat
      command: echo beat
      schedule: '* * * * * * *'
      captureStdout: true
  - signal: HUP
  - log: '[beat stdout] beat'
  - log: '[beat stdout] beat'
    times: 3
expected:
  log_lacks:
  - '[boot stdout] up'
why: A reload does not count as a reboot.
