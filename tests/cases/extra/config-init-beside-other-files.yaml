id: init-beside-other-files
source: house rule
kind: config
like: init-writes-starter
input:
  files:
    conf/mine.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
  command:
  - cronstable init ./conf
  - cronstable -v -c ./conf
  - cronstable init ./conf
expected:
  exit_codes:
  - 0
  - 0
  - 1
  untouched:
  - conf/mine.yaml
why: Existing files are kept and still loaded.
