id: catchup-run-all-within-its-deadline
source: house rule
kind: exec
like: catchup-run-once-after-long-outage
input:
  job:
    schedule: '*/10 * * * *'
    onMissed: run-all
    startingDeadlineSeconds: 1000
  state: true
  outage_minutes: 600
expected:
  catch_up_runs: 2
  then_normal: true
why: Missed occurrences that are older than the starting deadline do not run.
