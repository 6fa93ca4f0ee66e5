id: duplicate-name-in-an-include
source: house rule
kind: config
like: duplicate-job-name
input:
  files:
    cronstable.yaml: |
      include:
        - b.yaml
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
    b.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].name
    line: 4
  line_tolerance: 3
why: Job names must be unique across files.
