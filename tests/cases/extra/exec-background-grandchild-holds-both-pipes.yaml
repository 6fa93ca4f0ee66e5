id: background-grandchild-holds-both-pipes
source: house rule
kind: exec
like: background-child-holds-pipe
input:
  how: run
  job:
    command: (sleep 60.3125 & sleep 60.3125 &) ; echo done
    captureStdout: true
expected:
  within_s: 15
  outcome: success
  stdout: 'done

    '
why: The run ends although a grandchild holds both pipes.
