id: web-listen-unknown-scheme
source: house rule
kind: config
like: web-listen-without-port
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
      web:
        listen:
          - ftp://127.0.0.1:8080
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: web.listen[0]
    line: 7
why: An unsupported scheme is rejected.
