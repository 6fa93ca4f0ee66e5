id: multibyte-split-and-nul
source: house rule
kind: exec
like: invalid-utf8-output
input:
  how: run
  job:
    command: printf '\303'; sleep 0.2; printf '\251\000x\n'
    captureStdout: true
expected:
  outcome: success
  stdout: "é\0x\n"
  encodes: true
why: A character that is split across two reads is decoded whole.
