id: pause-is-not-late
source: house rule
kind: report
like: late-alert-latches
input:
  job:
    sla:
      lateAfterSeconds: 60
      maxTimeSinceSuccessSeconds: 600
  action: the job is paused for an hour
expected:
  alerts: 0
why: A paused job is not reported as late.
