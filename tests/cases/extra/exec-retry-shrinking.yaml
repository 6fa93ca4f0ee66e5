id: retry-shrinking
source: house rule
kind: exec
like: retry-backoff
input:
  job:
    command: 'false'
    onFailure:
      retry:
        maximumRetries: 3
        initialDelay: 2
        backoffMultiplier: 0.5
        maximumDelay: 60
expected:
  attempts: 4
  delays_s: [2, 1, 0.5]
  tolerance_s: 0.5
  permanent_failure_reports: 1
why: A multiplier below one is allowed and shortens the delays.
