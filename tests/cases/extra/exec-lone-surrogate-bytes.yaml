id: lone-surrogate-bytes
source: house rule
kind: exec
like: invalid-utf8-output
input:
  how: run
  job:
    command: printf '\355\240\200 ok\n'
    captureStdout: true
expected:
  outcome: success
  captured_contains: ok
  encodes: true
why: A lone surrogate is invalid UTF-8 and must not break the log.
