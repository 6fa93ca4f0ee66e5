id: late-again-after-recovery
source: house rule
kind: report
like: late-alert-latches
input:
  job:
    sla:
      lateAfterSeconds: 60
  action: two outages of five minutes with ten good minutes between
expected:
  alerts: 2
why: The alert resets after a recovery, so that a second outage is reported too.
