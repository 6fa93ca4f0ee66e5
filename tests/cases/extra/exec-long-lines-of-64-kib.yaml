id: long-lines-of-64-kib
source: house rule
kind: exec
like: two-million-lines
input:
  how: run
  job:
    command: i=0; while [ $i -lt 200 ]; do head -c 65536 /dev/zero | tr '\0' x; echo; i=$((i+1)); done
    saveLimit: 3
    captureStdout: true
expected:
  outcome: success
  lines: 4
  marker: '[.... 197 lines discarded ...]'
  line_length: 65536
why: A line that is longer than the pipe buffer stays one line.
