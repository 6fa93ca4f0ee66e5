# Installs the daemon and plugin. Build from the root of the checkout.
FROM python:3.13-slim
COPY . /usr/src/cronstable
RUN pip install --no-cache-dir /usr/src/cronstable /usr/src/cronstable/plugins/cronstable-etcd \
 && useradd --system cronstable
USER cronstable
ENTRYPOINT ["cronstable"]
