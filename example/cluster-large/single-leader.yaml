# One file for all nine nodes. The variable DISTRIBUTION selects the file.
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
    - host: cronstable-d:8443
    - host: cronstable-e:8443
    - host: cronstable-f:8443
    - host: cronstable-g:8443
    - host: cronstable-h:8443
    - host: cronstable-i:8443
  interval: 2
  electLeader: true
  distribution: single-leader
  observability: {shareNodeStats: true}

web:
  listen:
    - http://0.0.0.0:8080
  anonymousScopes: [control]      # no token; safe only because Compose publishes the port on 127.0.0.1
