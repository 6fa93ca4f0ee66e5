# One daemon, no cluster. Check it with:  cronstable --validate-config -c example/single
defaults:
  timezone: Europe/Berlin            # schedules are UTC unless a zone is named

jobs:
  - name: nightly-backup
    command: /usr/local/bin/backup --all
    schedule: "30 2 * * *"           # once a day, also on the days when the clocks change
    concurrencyPolicy: Forbid        # never two at once
    executionTimeout: 3600           # seconds; then the whole process group is ended

  - name: refresh-cache
    command: [/usr/local/bin/refresh, --quiet]   # a list runs without a shell
    schedule: "*/5 * * * *"
    environment:
      - key: CACHE_DIR
        value: /var/cache/app

  - name: weekly-report
    command: /usr/local/bin/report
    schedule:                        # the same columns by name
      minute: "0"
      hour: "7"
      dayOfWeek: mon

web:
  listen:
    - http://127.0.0.1:8080
