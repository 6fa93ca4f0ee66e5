id: dates-and-exponents-stay-strings
source: house rule
kind: config
like: numbers-stay-strings
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: 1e3
          command: 2026-01-01
          schedule: "@daily"
          environment:
            - key: A
              value: 2026-01-01
            - key: B
              value: 1_000
            - key: C
              value: .5
  command: cronstable -v -c cronstable.yaml
expected:
  accepted: true
  job_name: 1e3
  schedule_as_text: '@daily'
  process_environment:
    A: '2026-01-01'
    B: '1_000'
    C: '.5'
why: Text that looks like a date or a number stays text.
