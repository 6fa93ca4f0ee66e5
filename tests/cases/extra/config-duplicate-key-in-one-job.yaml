id: duplicate-key-in-one-job
source: house rule
kind: config
like: duplicate-job-name
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          command: echo again
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: ''
    line: 5
  says:
  - command
why: A YAML parser would silently use the last value.
