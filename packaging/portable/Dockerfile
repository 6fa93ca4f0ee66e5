# An image with only the folder /opt/cronstable, which other images copy. See docs/install/with-your-application.md.
ARG MICROMAMBA_IMAGE=mambaorg/micromamba:2

FROM ${MICROMAMBA_IMAGE} AS build
USER root
WORKDIR /usr/src/cronstable
COPY packaging/portable/install-python ./
RUN bash install-python
# Folders of plugins/ without "cronstable-", such as "etcd notify-webhook". "all" takes every one, "" none.
ARG PLUGINS=all
# Extras of the host, such as "sentry,otel".
ARG EXTRAS=
COPY pyproject.toml README* packaging/list-packages packaging/portable/install-daemon ./
COPY cronstable cronstable
COPY cronstable_daemon cronstable_daemon
COPY plugins plugins
RUN bash install-daemon

FROM scratch
COPY --from=build /opt/cronstable /opt/cronstable
