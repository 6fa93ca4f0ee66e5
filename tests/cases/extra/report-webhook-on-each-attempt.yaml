id: webhook-on-each-attempt
source: house rule
kind: report
like: webhook-on-failure-only
input:
  config: webhook under onFailure and onPermanentFailure, one retry
  runs:
  - failure
  - failure
expected:
  failures: 2
  permanent: 1
why: Each failed attempt is reported, and the permanent failure once.
