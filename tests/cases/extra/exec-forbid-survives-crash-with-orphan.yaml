id: forbid-survives-crash-with-orphan
source: house rule
kind: exec
like: forbid-survives-crash
input:
  how: daemon
  jobs:
  - name: tick
    command: echo in; UNIQUE
    schedule: '@yearly'
    captureStdout: true
    concurrencyPolicy: Forbid
  steps:
  - start: tick
  - living: 1
  - log: '[tick stdout] in'
  - kill: true
  - restart: true
  - start: tick
  - log: '[tick stdout] in'
    times: 2
expected: {}
why: A process left by a crashed daemon does not count as a run of the new one.
