id: environment-as-strings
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
            - FOO=bar
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].environment[0]
    line: 6
why: Users copy the KEY=VALUE list form from Compose files.
