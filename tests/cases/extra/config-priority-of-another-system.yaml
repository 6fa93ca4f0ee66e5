id: priority-of-another-system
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
          priority: realtime
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].priority
    line: 5
  lists_allowed_values:
  - idle
  - below-normal
  - normal
  - above-normal
  - high
why: The error lists the allowed priorities.
