# Node b: cronstable -c example/etcd/node-b.yaml
include:
  - jobs.yaml

cluster:
  backend: etcd
  nodeName: node-b                   # unique per node
  etcd:
    endpoints:                       # every member; the next is tried when one fails
      - ${CRONSTABLE_ETCD:-http://127.0.0.1:2379}
    electionName: cronstable/leader  # its value is the leader's nodeName
    ttl: 15                          # a dead leader is replaced within about ttl + 2 s

state:                               # history, retries and pauses outlive a node and are seen by the other one
  backend: etcd
  etcd:
    endpoints:
      - ${CRONSTABLE_ETCD:-http://127.0.0.1:2379}
    prefix: cronstable/state
  maxRunsPerJob: 100                 # etcd is a small store

web:
  listen:
    - http://${CRONSTABLE_LISTEN:-127.0.0.1:8080}
  anonymousScopes: [control]      # no token; safe only because Compose publishes the port on 127.0.0.1
