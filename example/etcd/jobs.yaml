# The job set: the same file on every node.
jobs:
  - name: charge-cards
    command: /usr/local/bin/charge
    schedule: "0 * * * *"
    clusterPolicy: Leader            # at most one node; skipped when no leader is known. The default.
    concurrencyPolicy: Forbid
    concurrencyScope: cluster        # a lock, which also keeps simultaneous starts apart

  - name: refresh-cache
    command: /usr/local/bin/refresh
    schedule: "*/5 * * * *"
    clusterPolicy: PreferLeader      # never skipped; may run twice while etcd is down

  - name: rotate-local-logs
    command: /usr/local/bin/rotate
    schedule: "@daily"
    timezone: UTC
    clusterPolicy: EveryNode         # on each node
