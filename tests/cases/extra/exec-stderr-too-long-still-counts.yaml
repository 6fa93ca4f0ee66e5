id: stderr-too-long-still-counts
source: house rule
kind: exec
like: stderr-means-failure-by-default
input:
  how: run
  job:
    command: head -c 5000 /dev/zero | tr '\0' x >&2; echo >&2
    maxLineLength: 100
expected:
  outcome: failure
  reason_names: stderr
why: A line that is cut for its length still counts as output.
