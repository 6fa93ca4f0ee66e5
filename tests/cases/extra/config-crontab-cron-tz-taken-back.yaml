id: crontab-cron-tz-taken-back
source: house rule
kind: config
like: crontab-multi-cron-tz
input:
  files:
    x.crontab: |
      0 7 * * * echo u
      CRON_TZ=Asia/Tokyo
      0 7 * * * echo t
      CRON_TZ=
      0 7 * * * echo v
  command: cronstable -v -c x.crontab
expected:
  accepted: true
  job_timezones:
  - UTC
  - Asia/Tokyo
  - UTC
why: An empty CRON_TZ resets the time zone for the following lines.
