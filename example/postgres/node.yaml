# The same file on every node: cronstable -c example/postgres/node.yaml
cluster:
  backend: postgres
  nodeName: ${CRONSTABLE_NODE:-node-a}    # unique per node
  postgres:
    url: ${DATABASE_URL:-postgresql:///cronstable}
    ttl: 15                               # a dead leader is replaced within ttl + 0.5 s

state:                                    # history, retries and pauses are shared by all nodes
  backend: postgres
  postgres:
    url: ${DATABASE_URL:-postgresql:///cronstable}

web:
  listen:
    - http://${CRONSTABLE_LISTEN:-127.0.0.1:8080}
  anonymousScopes: [control]      # no token; safe only because Compose publishes the port on 127.0.0.1

jobs:
  - name: tick
    command: date
    schedule: "*/5 * * * * * *"
