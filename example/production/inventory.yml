---
cronstable:
  hosts:                        # names that ssh and your browser can reach
    node-a:
    node-b:
    node-c:
  vars:
    cronstable_guard: true      # a deployment that can do harm needs a confirmation
    cronstable_plugins:
      - postgres
      - notify-webhook
      - logs                    # keeps the output of runs
      - flow                    # starts jobs after other jobs
      - calendars               # adds holidays
