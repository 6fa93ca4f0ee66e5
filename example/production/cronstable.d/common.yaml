# These apply to the jobs of all files. A file's own `defaults` override them.
# They also reach imported crontabs, so a timeout, a retry or a zone belongs in the file of its jobs.
sharedDefaults:
  archiveOutput: true           # you can read the start and the end of the output while its node is down
  failsWhen:
    producesStderr: false       # only the exit code counts
  alert:
    groupInterval: 10m          # the failures that follow a first one share one message
    report: &chat
      webhook: {url: {fromFile: secrets/webhook}}
notify:                         # dead nodes, a failing database, missed deployments and new leaders
  report: *chat
  minNodes: 3                   # the number of hosts in inventory.yml
