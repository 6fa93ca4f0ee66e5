# These apply to the jobs of all files. A file's own `defaults` override them.
# They also reach imported crontabs, so a timeout, a retry or a zone belongs in the file of its jobs.
sharedDefaults:
  captureStdout: true
  archiveOutput: true           # you can read the start and the end of the output while its node is down
  failsWhen:
    producesStderr: false       # only the exit code counts
  alert:
    onMissed: true              # a missed or stuck run counts as a failure
    groupInterval: 10m          # the failures that follow a first one share one message
    report: &chat
      webhook: {url: {fromFile: secrets/webhook}}
notify:
  report: *chat
  minNodes: 3                   # the number of hosts in inventory.yml
  events:
    - quorum_loss               # a node cannot take part in the election
    - quorum_recovery
    - state_store_failure       # the history cannot be stored
    - state_store_recovery
    - node_silence              # a node has died
    - node_recovery
    - job_set_difference        # a node has missed a deployment
    - job_set_recovery
    - node_count_low            # a node has been away for 10 minutes, also after an orderly stop
    - node_count_recovery
    - reload_failure            # a node has refused its files for 5 minutes
    - reload_recovery
    - store_rollback            # the database was restored, and has forgotten runs
