id: bad-schedule-in-defaults-neighbour
source: house rule
kind: config
like: bad-schedule-named
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "0 25 * * *"
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].schedule
    line: 4
  says:
  - hour
  - '25'
why: The error names the column, so that the user need not count columns.
