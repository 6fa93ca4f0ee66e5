id: environment-entry-without-value
source: house rule
kind: config
like: environment-as-mapping
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          environment:
            - key: FOO
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].environment[0]
    line: 6
  says:
  - value
why: An entry without a value is an error, not an empty variable.
