id: typo-in-included-file
source: house rule
kind: config
like: unknown-job-key
input:
  files:
    cronstable.yaml: |
      include:
        - jobs/nightly.yaml
    jobs/nightly.yaml: |
      # nightly things
      jobs:
        - name: backup
          command: echo
          shedule: "0 2 * * *"
  command: cronstable -v -c cronstable.yaml
expected:
  rejected: true
  message_names:
    file: true
    key_path: jobs[0].shedule
    line: 5
  says:
  - nightly.yaml:5:5
  - '`schedule` is missing'
  hint_contains_close_match: schedule
why: The error points into the included file and also names the missing key.
