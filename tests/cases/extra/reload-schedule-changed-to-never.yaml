id: schedule-changed-to-never
source: house rule
kind: reload
like: renamed-command-next-run
input:
  how: daemon
  jobs:
  - name: tick
    command: echo tick
    schedule: '* * * * * * *'
    captureStdout: true
  steps:
  - log: '[tick stdout] tick'
  - config:
    - name: tick
      command: echo tick
      schedule: 0 0 1 1 *
      captureStdout: true
    - name: beat
      command: echo beat
      schedule: '* * * * * * *'
      captureStdout: true
  - signal: HUP
  - mark: '[beat stdout] beat'
  - log: '[beat stdout] beat'
    times: 3
expected:
  log_lacks_after_mark:
  - '[tick stdout] tick'
why: No occurrence of the old schedule runs after the reload.
