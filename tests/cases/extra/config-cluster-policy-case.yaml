id: cluster-policy-case
source: house rule
kind: config
like: concurrency-policy-case
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          clusterPolicy: leader
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].clusterPolicy
    line: 5
  lists_allowed_values:
  - Leader
  - PreferLeader
  - EveryNode
why: The error lists the allowed values.
