id: env-file-is-a-directory
source: house rule
kind: config
like: env-file-missing
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          env_file: .
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].env_file
    line: 5
why: A directory cannot be read as an env_file.
