# One PostgreSQL and two nodes: docker compose -f example/postgres/docker-compose.yml up --build
services:
  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: cronstable
      POSTGRES_PASSWORD: &password ${POSTGRES_PASSWORD:-example}
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=cronstable]
      interval: 2s
      start_period: 60s
    volumes:
      - database:/var/lib/postgresql/data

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
      PGPASSWORD: *password
    volumes:
      - .:/etc/cronstable:ro
      - nodes:/var/lib/cronstable    # each node keeps a file here, with which it notices a restored database
    ports:
      - 127.0.0.1:8080:8080
    depends_on:
      postgres: {condition: service_healthy}
    stop_grace_period: 30s           # a stopping node releases the lease at once, then waits for its runs

  cronstable-b:
    <<: *node
    environment:
      <<: *environment
      CRONSTABLE_NODE: node-b
    ports:
      - 127.0.0.1:8081:8080

volumes:
  database:
  nodes:
