# Installs the daemon and plugin. Build from the root of the checkout. openssl creates the test certificates.
FROM python:3.13-slim
RUN apt-get update && apt-get install -y --no-install-recommends openssl && rm -rf /var/lib/apt/lists/*
COPY . /usr/src/cronstable
RUN pip install --no-cache-dir /usr/src/cronstable /usr/src/cronstable/plugins/cronstable-gossip \
 && useradd --system cronstable && mkdir /certs && chown cronstable /certs
USER cronstable
ENTRYPOINT ["cronstable"]
