id: catchup-run-all-after-outage
source: house rule
kind: exec
like: catchup-run-once-after-long-outage
input:
  job:
    schedule: '*/10 * * * *'
    onMissed: run-all
  state: true
  outage_minutes: 60
expected:
  catch_up_runs: 6
  then_normal: true
why: Each missed occurrence runs, oldest first and one at a time.
