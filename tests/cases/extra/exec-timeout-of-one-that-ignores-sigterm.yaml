id: timeout-of-one-that-ignores-sigterm
source: house rule
kind: exec
like: timeout-kills-whole-tree
input:
  how: run
  job:
    command: trap '' TERM; sleep 999.4375 & sleep 999.4375; sleep 999.4375
    executionTimeout: 1
    killTimeout: 0.5
expected:
  within_s: 15
  outcome: failure
  exit_code: -100
  none_left: '999.4375'
why: SIGKILL is sent to the whole process group.
