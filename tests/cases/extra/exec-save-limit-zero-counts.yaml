id: save-limit-zero-counts
source: house rule
kind: exec
like: two-million-lines
input:
  how: run
  job:
    command: seq 1 10000
    saveLimit: 0
    failsWhen:
      producesStdout: true
    captureStdout: true
expected:
  outcome: failure
  reason_names: stdout
  stdout: '[.... 10000 lines discarded ...]

    '
why: Output counts for failsWhen even if none of it is kept.
