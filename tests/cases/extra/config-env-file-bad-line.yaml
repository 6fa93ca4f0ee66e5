id: env-file-bad-line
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
          env_file: x.env
    x.env: |
      A=1
      nonsense
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].env_file
    line: 5
  says:
  - x.env
why: A malformed line is reported at validation, before the job runs.
