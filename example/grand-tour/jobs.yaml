# Every policy, a failing job, a slow one, and one with live output.
jobs:
  - name: invoices
    command: 'echo "invoices on $CRONSTABLE_NODE"'
    schedule: "*/10 * * * * * *"
    clusterPolicy: Leader

  - name: exports
    command: 'echo "exports on $CRONSTABLE_NODE"'
    schedule: "*/10 * * * * * *"
    clusterPolicy: Leader

  - name: archive
    command: 'for i in 1 2 3 4 5; do echo "part $i"; sleep 2; done'
    schedule: "0 * * * * * *"
    clusterPolicy: Leader
    concurrencyPolicy: Forbid

  - name: cache
    command: 'echo "cache on $CRONSTABLE_NODE"'
    schedule: "*/15 * * * * * *"
    clusterPolicy: PreferLeader

  - name: rotate
    command: 'echo "rotated on $CRONSTABLE_NODE"'
    schedule: "*/30 * * * * * *"
    clusterPolicy: EveryNode

  - name: flaky
    command: 'test $(($(date +%s) % 2)) = 0'
    schedule: "30 * * * * * *"
    clusterPolicy: Leader
    onFailure:
      retry: {maximumRetries: 2, initialDelay: 5, maximumDelay: 20, backoffMultiplier: 2}
