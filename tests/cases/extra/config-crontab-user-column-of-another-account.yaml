id: crontab-user-column-of-another-account
source: house rule
kind: config
like: crontab-system-user-column
input:
  files:
    x.cron: |
      17 3 * * 0 nobody test -x /bin/true
  command: cronstable -v -c x.cron
expected:
  rejected: true
  message_names:
    file: true
    key_path: ''
    line: 1
  says:
  - nobody
  - --system
why: Any local account is recognised as a user name, not only root.
