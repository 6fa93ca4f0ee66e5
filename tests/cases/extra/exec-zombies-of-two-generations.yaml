id: zombies-of-two-generations
source: house rule
kind: exec
like: zombies-reaped-as-pid-1
input:
  how: subreaper
  runs: 50
  job:
    command: exit 7
  orphans: sh -c 'sh -c "sleep 0.2 & sleep 0.4 & exit 0" & exit 0'
expected:
  all_exit_codes: 7
why: The children of orphans are reaped too.
