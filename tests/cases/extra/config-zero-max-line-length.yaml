id: zero-max-line-length
source: house rule
kind: config
like: zero-execution-timeout
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          maxLineLength: 0
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].maxLineLength
    line: 5
why: A limit of zero would drop every line.
