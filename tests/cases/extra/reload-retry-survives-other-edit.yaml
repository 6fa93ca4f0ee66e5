id: retry-survives-other-edit
source: house rule
kind: reload
like: reload-while-long-job-runs
input:
  job:
    command: exit 3
    onFailure:
      retry:
        maximumRetries: -1
        initialDelay: 3600
        maximumDelay: 3600
        backoffMultiplier: 1
  action: add another job while this one waits for the next attempt
expected:
  still_waits_for_attempt: 1
why: Editing one job does not drop the pending retry of another.
