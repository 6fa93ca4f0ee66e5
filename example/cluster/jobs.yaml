# The job set: the same file on every node.
jobs:
  - name: tick-leader-only
    command: echo "on the leader, $CRONSTABLE_NODE"
    schedule: "*/10 * * * * * *"
    clusterPolicy: Leader            # at most one node; skipped without a majority. The default.

  - name: tick-prefer-leader
    command: echo "on $CRONSTABLE_NODE, never skipped"
    schedule: "*/10 * * * * * *"
    clusterPolicy: PreferLeader      # each side of a partition runs it

  - name: tick-every-node
    command: echo "on $CRONSTABLE_NODE, as on all"
    schedule: "*/30 * * * * * *"
    clusterPolicy: EveryNode
