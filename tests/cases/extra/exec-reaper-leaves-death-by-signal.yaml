id: reaper-leaves-death-by-signal
source: house rule
kind: exec
like: reaper-does-not-steal-exit-codes
input:
  how: subreaper
  runs: 100
  job:
    command: kill -9 $$
  orphans: 'true'
expected:
  all_exit_codes: -9
why: The exit code still shows the signal.
