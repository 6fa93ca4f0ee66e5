id: default-utc-beats-tz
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
  env:
    TZ: Asia/Tokyo
  command: cronstable -v -c cronstable.yaml
expected:
  accepted: true
  effective_timezone: UTC
why: The daemon's TZ variable does not affect a schedule that defaults to UTC.
