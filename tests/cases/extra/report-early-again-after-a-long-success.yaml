id: early-again-after-a-long-success
source: house rule
kind: report
like: early-finish-suspicious
input:
  job:
    sla:
      minRuntimeSeconds: 30
  runs:
  - - 5
    - success
  - - 5
    - success
  - - 45
    - success
  - - 5
    - success
expected:
  alerts: 2
why: A short run is reported again only after a success of normal length.
