---
cronstable:
  hosts:                        # names that ssh and your browser can reach
    node-a:
    node-b:
    node-c:
  vars:
    cronstable_plugins:
      - postgres
      - notify-webhook
      - logs                    # keeps the output of runs
      - flow                    # starts jobs after other jobs
      - calendars               # adds holidays
