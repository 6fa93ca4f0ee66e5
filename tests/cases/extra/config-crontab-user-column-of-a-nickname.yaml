id: crontab-user-column-of-a-nickname
source: house rule
kind: config
like: crontab-system-user-column
input:
  files:
    crontab: |
      @daily root run-parts /etc/cron.daily
  command: cronstable -v -c crontab
expected:
  rejected: true
  message_names:
    file: true
    key_path: ''
    line: 1
  says:
  - user
why: After a nickname, the user name is in the second column.
