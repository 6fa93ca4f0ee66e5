id: reading-streams-does-not-move-next-run
source: house rule
kind: web
like: reading-does-not-move-next-run
input:
  how: look
  paths: [/jobs/JOB/logs, /jobs/JOB/decisions, /activity]
expected:
  scheduled_in_only_counts_down: true
  actual_fire_unchanged: true
why: Reading streams and histories does not change the schedule.
