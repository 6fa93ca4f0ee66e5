id: early-failure-is-not-suspicious
source: house rule
kind: report
like: early-finish-suspicious
input:
  job:
    sla:
      minRuntimeSeconds: 30
  runs:
  - - 5
    - failure
  - - 5
    - failure
expected:
  alerts: 0
why: Only a successful run can be reported as too short.
