id: include-job-beats-its-defaults
source: house rule
kind: config
like: include-child-defaults
input:
  files:
    cronstable.yaml: |
      include:
        - b.yaml
    b.yaml: |
      defaults:
        timezone: Asia/Tokyo
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          timezone: Europe/Berlin
  command: cronstable -v -c cronstable.yaml
expected:
  accepted: true
  jobs:
    a:
      timezone: Europe/Berlin
why: A job's own setting overrides the defaults.
