id: reaper-leaves-the-highest-code
source: house rule
kind: exec
like: reaper-does-not-steal-exit-codes
input:
  how: subreaper
  runs: 100
  job:
    command: exit 255
  orphans: sh -c 'sleep 0.2 & exit 1'
expected:
  all_exit_codes: 255
why: A job keeps its exit code while orphans are being reaped.
