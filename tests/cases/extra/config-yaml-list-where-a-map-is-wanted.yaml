id: yaml-list-where-a-map-is-wanted
source: house rule
kind: config
like: yaml-tab-indent
input:
  files:
    cronstable.yaml: |
      - name: a
        command: echo hi
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: ''
    line: 1
why: The top level of a file must be a mapping.
