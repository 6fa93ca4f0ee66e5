id: timeout-of-one-that-cleans-up
source: house rule
kind: exec
like: timeout-kills-whole-tree
input:
  how: run
  job:
    command: trap 'echo cleaned; exit 0' TERM; sleep 999.5625 & wait
    executionTimeout: 3
    killTimeout: 10
    captureStdout: true
expected:
  within_s: 20
  outcome: failure
  exit_code: -100
  stdout: 'cleaned

    '
  none_left: '999.5625'
why: A run that timed out is a failure, whatever its exit code.
