# The jobs under which the release wrote data/.
jobs:
  - {name: tick, command: "true", schedule: "*/2 * * * * * *"}
  - {name: paused, command: "true", schedule: "*/2 * * * * * *"}
  - {name: invoice, command: "true", schedule: "0 0 1 1 *"}
  - {name: greet, command: echo grüße, schedule: "@reboot", captureStdout: true, failsWhen: {producesStdout: false}}
  - {name: slow, command: sleep 5, schedule: "0 0 1 1 *"}
  - name: failing
    command: exit 3
    schedule: "0 0 1 1 *"
    onFailure:
      retry: {maximumRetries: 1, initialDelay: 10, maximumDelay: 10, backoffMultiplier: 1}
