id: on-late-with-an-empty-sla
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
          sla: {}
          onLate:
            report:
              shell:
                command: echo late
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].onLate
    line: 6
  line_tolerance: 1
why: onLate needs a threshold, and an empty sla section has none.
