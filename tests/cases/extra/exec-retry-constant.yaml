id: retry-constant
source: house rule
kind: exec
like: retry-backoff
input:
  job:
    command: exit 3
    onFailure:
      retry:
        maximumRetries: 2
        initialDelay: 1
        backoffMultiplier: 1
        maximumDelay: 1
expected:
  attempts: 3
  delays_s: [1, 1]
  tolerance_s: 0.5
  permanent_failure_reports: 1
why: A multiplier of one gives a constant delay.
