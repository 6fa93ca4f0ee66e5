# One PostgreSQL and two nodes. Set POSTGRES_PASSWORD first.
services:
  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: cronstable
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?choose a password}

  cronstable-a: &node
    build:
      context: ../..
      dockerfile: Dockerfile
      args: {PLUGINS: postgres}
    command: ["-c", "/etc/cronstable/node.yaml"]
    environment: &environment
      CRONSTABLE_NODE: node-a
      CRONSTABLE_LISTEN: 0.0.0.0:8080
      DATABASE_URL: postgresql://cronstable@postgres/cronstable
      PGPASSWORD: ${POSTGRES_PASSWORD}
    volumes:
      - .:/etc/cronstable:ro
    ports:
      - 127.0.0.1:8080:8080
    depends_on:
      - postgres
    stop_grace_period: 30s           # a stopping node releases the lease at once, then waits for its runs

  cronstable-b:
    <<: *node
    environment:
      <<: *environment
      CRONSTABLE_NODE: node-b
    ports:
      - 127.0.0.1:8081:8080
