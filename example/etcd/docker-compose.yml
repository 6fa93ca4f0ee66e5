# One etcd and two nodes: docker compose -f example/etcd/docker-compose.yml up --build
services:
  etcd:
    image: quay.io/coreos/etcd:v3.5.21
    command:
      - etcd
      - --data-dir=/etcd-data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
      - --auto-compaction-retention=1h   # off by default; renewals and claims leave old revisions behind
    volumes:
      - etcd:/etcd-data

  cronstable-a:
    build:
      context: ../..
      dockerfile: Dockerfile
      args: {PLUGINS: etcd}
    command: ["-c", "/etc/cronstable/node-a.yaml"]
    environment: &environment
      CRONSTABLE_ETCD: http://etcd:2379
      CRONSTABLE_LISTEN: 0.0.0.0:8080
    volumes: &files
      - .:/etc/cronstable:ro
      - nodes:/var/lib/cronstable    # each node keeps a file here, with which it notices a restored etcd
    ports:
      - 127.0.0.1:8080:8080
    depends_on: &dependencies
      - etcd
    stop_grace_period: 30s           # a stopping node releases the lease at once, then waits for its runs

  cronstable-b:
    build:
      context: ../..
      dockerfile: Dockerfile
      args: {PLUGINS: etcd}
    command: ["-c", "/etc/cronstable/node-b.yaml"]
    environment: *environment
    volumes: *files
    ports:
      - 127.0.0.1:8081:8080
    depends_on: *dependencies
    stop_grace_period: 30s

volumes:
  etcd:
  nodes:
