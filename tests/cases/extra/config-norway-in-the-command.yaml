id: norway-in-the-command
source: house rule
kind: config
like: numbers-stay-strings
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: no
          command: yes
          schedule: 0 12 1 1 *
          environment:
            - key: A
              value: 0x10
            - key: B
              value: ~
  command: cronstable -v -c cronstable.yaml
expected:
  accepted: true
  job_name: 'no'
  schedule_as_text: 0 12 1 1 *
  process_environment:
    A: '0x10'
    B: '~'
why: Words that YAML reads as booleans stay text.
