jobs:
  - name: export
    command: echo "exporting $CRONSTABLE_SCHEDULED_AT"
    schedule: "30 2 * * *"      # UTC, unless you set timezone
    executionTimeout: 1h        # a run that hangs is ended, and fails
    onMissed: run-once          # after an outage, the newest missed time runs late
    concurrencyPolicy: Forbid
    concurrencyScope: cluster   # never on two nodes at once
