id: one-line-without-an-end
source: house rule
kind: exec
like: two-million-lines
input:
  how: run
  job:
    command: head -c 20000000 /dev/zero | tr '\0' x; echo; echo last
    maxLineLength: 8
    captureStdout: true
expected:
  outcome: success
  stdout: |
    [.... 19999992 bytes cut by maxLineLength ...] xxxxxxxx
    last
why: A line that never ends must not eat memory.
