id: directory-of-crontab-and-yaml
source: house rule
kind: config
like: config-dir-order-and-skip
input:
  files:
    a.crontab: |
      @daily echo
    b.yaml: |
      jobs:
        - name: b
          command: echo hi
          schedule: "* * * * *"
    c.yaml~: 'junk: ['
    _d.crontab: |
      junk
  command: cronstable -v -c .
expected:
  accepted: true
  jobs_loaded:
  - a.crontab:1
  - b
why: An editor's backup file is ignored.
