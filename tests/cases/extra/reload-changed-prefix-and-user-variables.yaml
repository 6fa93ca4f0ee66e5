id: changed-prefix-and-user-variables
source: house rule
kind: reload
like: renamed-command-next-run
input:
  how: daemon
  jobs:
  - name: tick
    command: echo $A
    schedule: '* * * * * * *'
    captureStdout: true
    streamPrefix: 'old> '
    environment:
    - key: A
      value: '1'
  steps:
  - log: old> 1
  - config:
    - name: tick
      command: echo $A
      schedule: '* * * * * * *'
      captureStdout: true
      streamPrefix: 'new> '
      environment:
      - key: A
        value: '2'
  - signal: HUP
  - log: new> 2
expected:
  log_lacks:
  - old> 2
  - new> 1
why: A reload applies all changed settings together.
