id: crontab-cron-tz-unknown
source: house rule
kind: config
like: crontab-multi-cron-tz
input:
  files:
    x.crontab: |
      CRON_TZ=Europe/Nowhere
      0 7 * * * echo w
  command: cronstable -v -c x.crontab
expected:
  rejected: true
  message_names:
    file: true
    key_path: ''
    line: 2
  line_tolerance: 1
  says:
  - Europe/Nowhere
why: An unknown time zone must not fall back to UTC.
