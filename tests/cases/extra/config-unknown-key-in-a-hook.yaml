id: unknown-key-in-a-hook
source: house rule
kind: config
like: unknown-job-key
input:
  files:
    cronstable.yaml: |
      jobs:
        - name: a
          command: echo hi
          schedule: "* * * * *"
          onFailure:
            retry:
              maximumRetrys: 3
              initialDelay: 1
              maximumDelay: 1
              backoffMultiplier: 1
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].onFailure.retry.maximumRetrys
    line: 7
  hint_contains_close_match: maximumRetries
why: A mistyped key is also reported in a nested section.
