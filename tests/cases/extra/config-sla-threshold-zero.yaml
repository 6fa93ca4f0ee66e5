id: sla-threshold-zero
source: house rule
kind: config
like: sla-reporter-without-threshold
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          sla:
            maxRuntimeSeconds: 0
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].sla.maxRuntimeSeconds
    line: 6
why: A threshold of zero would always be exceeded.
