# One image runs the web server and three replicas of cronstable. See README.md.
services:
  db:
    image: postgres:17
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: example}
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1], interval: 2s, start_period: 60s}
    volumes: [database:/var/lib/postgresql/data]

  web:
    image: shop
    pull_policy: never
    command: [sh, -c, "flask migrate && exec gunicorn --bind 0.0.0.0:8000 shop:app"]
    environment:
      DATABASE_URL: postgresql://shop:example@db/shop
    ports: [127.0.0.1:8000:8000]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"], interval: 2s, start_period: 60s}
    depends_on:
      db: {condition: service_healthy}

  jobs:
    image: shop
    pull_policy: never
    command: [cronstable, -c, /etc/cronstable.d]
    deploy: {replicas: 3}
    restart: unless-stopped
    environment:
      DATABASE_URL: postgresql://shop:example@db/shop?sslmode=prefer
      BILLING:  # from the shell, and without a default
      STATE_DIRECTORY: /var/lib/cronstable
      CRONSTABLE_SHUTDOWN_GRACE: 3500
    stop_grace_period: 1h
    volumes: [nodes:/var/lib/cronstable]
    healthcheck: {test: [CMD, cronstable, health], interval: 10s, start_period: 60s}
    depends_on:
      web: {condition: service_healthy}

volumes:
  database:
  nodes:
