id: reading-one-job-does-not-move-next-run
source: house rule
kind: web
like: reading-does-not-move-next-run
input:
  how: look
  paths: [/jobs/JOB, /status, /summary, /jobs/JOB/runs]
expected:
  scheduled_in_only_counts_down: true
  actual_fire_unchanged: true
why: Reading a job does not recompute its schedule.
