# The configuration under which the release wrote data/. Paths are relative to the working directory.
state: {path: state, topology: shared}
cluster:
  backend: filesystem
  nodeName: node-a
  filesystem: {path: election, topology: shared}
jobs:
  - {name: tick, command: "true", schedule: "*/2 * * * * * *"}
  - {name: paused, command: "true", schedule: "*/2 * * * * * *"}
  - {name: missed, command: "true", schedule: "*/2 * * * * * *", onMissed: run-once, clusterPolicy: EveryNode}
  - name: greet
    command: echo grüße; echo warning >&2
    schedule: "@reboot"
    clusterPolicy: EveryNode
    captureStdout: true
    archiveOutput: true
    failsWhen: {producesStdout: false, producesStderr: false}
  - name: failing
    command: exit 3
    schedule: "0 0 1 1 *"
    onFailure:
      retry: {maximumRetries: 2, initialDelay: 3600, maximumDelay: 3600, backoffMultiplier: 1}
  - {name: slow, command: sleep 5, schedule: "0 0 1 1 *"}
