id: user-unknown-at-run
source: house rule
kind: exec
like: user-switch-without-privilege
input:
  how: run
  job:
    command: id -un
    user: no-such-user-here
    captureStdout: true
expected:
  outcome: failure
  exit_code: 127
  stdout: ''
  reason_names: user
why: A job whose user no longer exists must not run as root.
