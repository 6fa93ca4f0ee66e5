id: retry-of-removed-job
source: house rule
kind: reload
like: removed-job-running
input:
  job:
    command: exit 3
    onFailure:
      retry:
        maximumRetries: -1
        initialDelay: 3600
        maximumDelay: 3600
        backoffMultiplier: 1
  action: remove the job while it waits for the next attempt
expected:
  log_says: retry 1 will not be made (the job was removed or renamed)
  no_traceback: true
why: A retry of a job that is gone must neither run nor crash.
