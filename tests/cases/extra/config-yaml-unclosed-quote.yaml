id: yaml-unclosed-quote
source: house rule
kind: config
like: yaml-tab-indent
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: "a
          command: echo
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: ''
    line: 2
  line_tolerance: 2
why: The error shows where the quoted text begins or ends, without a traceback.
