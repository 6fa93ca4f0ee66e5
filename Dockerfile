# The cronstable image. See docs/install/one-machine.md.
ARG PYTHON_IMAGE=python:3.15-slim

FROM ${PYTHON_IMAGE} AS build
# Folders of plugins/ without "cronstable-", such as "etcd notify-webhook". "all" takes every one, "" none.
ARG PLUGINS=all
# Extras of the host, such as "sentry,otel".
ARG EXTRAS=
WORKDIR /usr/src/cronstable
COPY pyproject.toml README.md packaging/list-packages ./
COPY cronstable cronstable
COPY cronstable_daemon cronstable_daemon
COPY plugins plugins
# The hint for a missing plugin reads image-arguments.
RUN set -eu; \
    sh list-packages > packages; \
    python -m venv /opt/cronstable; \
    xargs /opt/cronstable/bin/pip install --no-cache-dir < packages; \
    printf 'PLUGINS=%s\nEXTRAS=%s\n' "$PLUGINS" "$EXTRAS" > /opt/cronstable/image-arguments

FROM ${PYTHON_IMAGE}
COPY --from=build /opt/cronstable /opt/cronstable
# A build that has not named the plugin ssh must work without apt.
ARG PLUGINS=all
RUN if /opt/cronstable/bin/python -c 'import cronstable_ssh' 2>/dev/null && ! command -v ssh; then \
      apt-get update \
   && apt-get install -y --no-install-recommends openssh-client \
   && rm -rf /var/lib/apt/lists/* \
   || { echo "openssh-client could not be installed, so jobs with ssh cannot run" >&2; [ "$PLUGINS" = all ]; }; \
    fi
# A new volume takes the owner of its mount point. /certs is for gossip certificates.
RUN groupadd --gid 10001 cronstable \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/cronstable cronstable \
 && install -d -o 10001 -g 10001 /var/lib/cronstable /certs
ENV PATH=/opt/cronstable/bin:$PATH
# The health check and commands such as `cronstable status` use this address.
ENV CRONSTABLE_URL=http://127.0.0.1:8080
# Without a `state` section, pauses, retries and history are kept here. Mount a volume to keep them for a new container.
ENV STATE_DIRECTORY=/var/lib/cronstable
# A missing user or a typo costs only the jobs that it concerns. Validation still fails.
ENV CRONSTABLE_KEEP_GOING=1
USER 10001:10001
WORKDIR /var/lib/cronstable
EXPOSE 8080
# The first check after a start waits for the daemon, and each later one begins with a pause. Docker would wait a whole
# interval before the first check, and --start-interval needs Docker 25.
HEALTHCHECK --interval=1s --timeout=45s --start-period=60s \
  CMD ["sh", "-c", "mkdir /dev/shm/cronstable-checked 2>/dev/null && exec cronstable health --wait 30; sleep 29; exec cronstable health"]
ENTRYPOINT ["cronstable"]
CMD ["-c", "/etc/cronstable.d"]
