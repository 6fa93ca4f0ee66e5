id: env-file-quotes-and-export
source: house rule
kind: exec
like: env-precedence
input:
  how: run
  job:
    command: printf '%s|' "$A" "$B" "$C" "$D"
    env_file: x.env
    captureStdout: true
  files:
    x.env: |
      export A=1
      B="two words"
      C='single $A'
      D=
expected:
  outcome: success
  stdout: 1|two words|single $A||
why: Values are taken literally, without expansion.
