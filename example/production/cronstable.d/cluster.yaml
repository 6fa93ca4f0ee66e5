cluster:                        # elects the leader, which starts the runs
  backend: postgres
  postgres: &database
    url: postgresql://cronstable@db/cronstable
    password: {fromFile: secrets/database}
    tls: {ca: /etc/cronstable.d/database.pem}
state:                          # keeps history, retries and alerts
  backend: postgres
  postgres: *database
logs:                           # keeps the whole output of each run, on the node that ran it
  path: /var/log/cronstable
web:
  listen: ["http://*:8080"]     # IPv4 and IPv6
  authTokens:                   # the history shows the label of whoever starts or cancels a run
    - {label: ops, scopes: [control], fromFile: secrets/token}
    - {label: viewer, scopes: [view], fromFile: secrets/viewer}
  publicUrl: http://${NODE_HOST:-localhost}:8080   # alerts link to it; /etc/default/cronstable has each node's name
