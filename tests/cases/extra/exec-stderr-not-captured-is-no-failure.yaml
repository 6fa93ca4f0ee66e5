id: stderr-not-captured-is-no-failure
source: house rule
kind: exec
like: stderr-means-failure-by-default
input:
  how: run
  job:
    command: echo warn >&2
    captureStderr: false
expected:
  outcome: success
why: Uncaptured output cannot fail a run.
