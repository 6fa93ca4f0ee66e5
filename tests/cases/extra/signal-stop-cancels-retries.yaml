id: stop-cancels-retries
source: house rule
kind: signal
like: sigterm-drains
input:
  job:
    command: exit 3
    onFailure:
      retry:
        maximumRetries: -1
        initialDelay: 3600
        maximumDelay: 3600
        backoffMultiplier: 1
  action: SIGTERM to the daemon while it waits for the next attempt
expected:
  exit_code: 0
  log_says: retry 1 will not be made (the daemon is stopping)
why: A stop must neither wait for a distant retry nor start it early.
