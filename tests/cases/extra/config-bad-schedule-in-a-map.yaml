id: bad-schedule-in-a-map
source: house rule
kind: config
like: bad-schedule-named
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule:
            minute: "0"
            dayOfWeek: "8"
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].schedule
    line: 4
  says:
  - day of week
why: The error names the column, also when the schedule is a mapping.
