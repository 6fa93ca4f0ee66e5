id: fails-when-stdout-and-always
source: house rule
kind: exec
like: stderr-means-failure-by-default
input:
  how: run
  job:
    command: echo out
    failsWhen:
      producesStdout: true
      always: true
    captureStdout: true
expected:
  outcome: failure
  reason_names: failsWhen=always
why: The first matching rule gives the failure reason.
