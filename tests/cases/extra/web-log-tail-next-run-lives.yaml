id: log-tail-next-run-lives
source: house rule
kind: web
like: log-tail-reconnect
input:
  how: tail
  action: drop the connection, and come back when the run is over and the next one lives
  lines: 40
  drop_after: 10
  next_run: true
expected:
  no_line_lost_or_doubled: true
  works_behind_path_prefix_proxy: true
why: The id of a line identifies its run.
