id: utc-false-is-the-host-s-zone
source: house rule
kind: config
like: default-is-utc
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          utc: false
  env:
    TZ: Asia/Tokyo
  command: cronstable -v -c cronstable.yaml
expected:
  accepted: true
  effective_timezone: Asia/Tokyo
why: With utc off, the host's time zone applies.
