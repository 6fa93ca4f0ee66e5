# Five nodes that share the jobs: docker compose -f example/grand-tour/docker-compose.yml up --build
services:
  certs:
    build: &build
      context: ../..
      dockerfile: Dockerfile
      args: {PLUGINS: gossip}
    # A throw-away CA and a certificate for each node, kept in the volume.
    entrypoint: [sh, /certs.sh]
    command: [cronstable-a, cronstable-b, cronstable-c, cronstable-d, cronstable-e]
    volumes:
      - ../cluster/certs.sh:/certs.sh:ro
      - certs:/certs

  cronstable-a:
    build: *build
    command: ["-c", "/etc/cronstable/cluster.yaml"]
    environment:
      CRONSTABLE_NODE: cronstable-a
    volumes: &files
      - .:/etc/cronstable:ro
      - certs:/certs:ro
    ports:
      - 127.0.0.1:8080:8080
    depends_on: &dependencies
      certs:
        condition: service_completed_successfully
    stop_grace_period: 30s

  cronstable-b:
    build: *build
    command: ["-c", "/etc/cronstable/cluster.yaml"]
    environment:
      CRONSTABLE_NODE: cronstable-b
    volumes: *files
    ports:
      - 127.0.0.1:8081:8080
    depends_on: *dependencies
    stop_grace_period: 30s

  cronstable-c:
    build: *build
    command: ["-c", "/etc/cronstable/cluster.yaml"]
    environment:
      CRONSTABLE_NODE: cronstable-c
    volumes: *files
    ports:
      - 127.0.0.1:8082:8080
    depends_on: *dependencies
    stop_grace_period: 30s

  cronstable-d:
    build: *build
    command: ["-c", "/etc/cronstable/cluster.yaml"]
    environment:
      CRONSTABLE_NODE: cronstable-d
    volumes: *files
    ports:
      - 127.0.0.1:8083:8080
    depends_on: *dependencies
    stop_grace_period: 30s

  cronstable-e:
    build: *build
    command: ["-c", "/etc/cronstable/cluster.yaml"]
    environment:
      CRONSTABLE_NODE: cronstable-e
    volumes: *files
    ports:
      - 127.0.0.1:8084:8080
    depends_on: *dependencies
    stop_grace_period: 30s

volumes:
  certs:
