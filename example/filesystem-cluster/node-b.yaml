# Node b: cronstable -c example/filesystem-cluster/node-b.yaml
include:
  - jobs.yaml

cluster:
  backend: filesystem
  nodeName: node-b                   # unique per node
  filesystem:
    path: ${CRONSTABLE_SHARED:-/mnt/shared/cronstable}   # one directory that every node mounts
    ttl: 15                          # a dead leader is replaced within about ttl + 6 s

web:
  listen:
    - http://${CRONSTABLE_LISTEN:-127.0.0.1:8080}
