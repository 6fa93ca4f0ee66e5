id: gossip-keys-under-a-lease
source: house rule
kind: config
like: unknown-job-key
input:
  files:
    cronstable.yaml: |
      jobs: []
      cluster:
        backend: shelf
        interval: 5
        peers:
          - host: b:8443
        shelf:
          place: left
  command: cronstable -v -c cronstable.yaml
expected:
  accepted: true
  advisories:
  - cluster.interval
why: Keys left over from another backend have no effect and get one advisory.
