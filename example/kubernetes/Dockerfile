# Installs the daemon and plugin. Build from the root of the checkout. Add the programs that your jobs run.
FROM python:3.13-slim
COPY . /usr/src/cronstable
RUN pip install --no-cache-dir /usr/src/cronstable /usr/src/cronstable/plugins/cronstable-k8s
USER 10001
ENTRYPOINT ["cronstable"]
