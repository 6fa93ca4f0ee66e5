id: fails-when-nothing-counts
source: house rule
kind: exec
like: stderr-means-failure-by-default
input:
  how: run
  job:
    command: echo warn >&2; exit 9
    failsWhen:
      producesStdout: false
      producesStderr: false
      nonzeroReturn: false
expected:
  outcome: success
  exit_code: 9
why: With all rules off, the run succeeds.
