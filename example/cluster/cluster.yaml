# One file for all three nodes: each drops itself from the list of peers, by its name.
include:
  - jobs.yaml

cluster:
  nodeName: ${CRONSTABLE_NODE}
  listen: "0.0.0.0:8443"
  tls:
    ca: ${CRONSTABLE_CERTS:-/certs}/ca.pem
    cert: ${CRONSTABLE_CERTS:-/certs}/${CRONSTABLE_NODE}.pem
    key: ${CRONSTABLE_CERTS:-/certs}/${CRONSTABLE_NODE}.key
  peers:
    - host: cronstable-a:8443
    - host: cronstable-b:8443
    - host: cronstable-c:8443
  interval: 2                        # seconds; shorter than the default of 30, for the demo
  electLeader: true
  observability: {shareNodeStats: true}

web:
  listen:
    - http://0.0.0.0:8080
  anonymousScopes: [control]      # no token; safe only because Compose publishes the port on 127.0.0.1
