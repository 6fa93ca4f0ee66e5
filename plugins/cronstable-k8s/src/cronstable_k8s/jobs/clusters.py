"""Connects to the clusters that jobs name. No connection pool is shared with the election's lease renewals."""

import os
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import anyio
from anyio.abc import TaskGroup

from cronstable.api import Host, HttpStreams, PluginError, RunnerUnavailable
from cronstable_k8s import official_client
from cronstable_k8s.access import Access, PodEnvironment
from cronstable_k8s.jobs.client import Client
from cronstable_k8s.jobs.log_streams import open_log_streams
from cronstable_k8s.jobs.namespace import Namespace
from cronstable_k8s.settings import KubernetesSettings
from cronstable_k8s.transport import HttpTransport

DEPLOYMENT_VARIABLE: Final = "CRONSTABLE_K8S_DEPLOYMENT_ID"


@asynccontextmanager
async def open_clusters(
    host: Host, pod: PodEnvironment | None = None, logs: HttpStreams | None = None
) -> AsyncIterator[Clusters]:
    """Provide what all runs of a daemon share. ``logs`` replaces the HTTP client for logs."""
    async with open_log_streams() as own, anyio.create_task_group() as tasks:
        yield Clusters(host, tasks, pod or PodEnvironment(), logs or own)
        tasks.cancel_scope.cancel()


class Clusters:
    """One client per kubeconfig, with its namespaces. ``deployment`` is the default ``deploymentId``."""

    def __init__(self, host: Host, tasks: TaskGroup, pod: PodEnvironment, logs: HttpStreams) -> None:
        self._host, self._tasks, self._pod, self._logs = host, tasks, pod, logs
        self.deployment = pod.environ.get(DEPLOYMENT_VARIABLE, "")
        self._kubeconfig = next(filter(None, pod.environ.get("KUBECONFIG", "").split(os.pathsep)), None)
        self._connecting: defaultdict[str | None, anyio.Lock] = defaultdict(anyio.Lock)
        self._clients: dict[str | None, tuple[Client, str]] = {}
        self._namespaces: dict[tuple[Client, str], Namespace] = {}

    async def open_namespace(self, kubeconfig: str | None, name: str | None) -> Namespace:
        """Return a namespace without sending a request. Raise ``RunnerUnavailable`` if the credentials do not load."""
        kubeconfig = kubeconfig or self._kubeconfig
        if kubeconfig not in self._clients:
            async with self._connecting[kubeconfig]:
                try:
                    self._clients[kubeconfig] = self._clients.get(kubeconfig) or await self._connect(kubeconfig)
                except PluginError as error:
                    raise RunnerUnavailable(str(error)) from None
        client, default = self._clients[kubeconfig]
        name = name or default
        if (client, name) not in self._namespaces:
            namespace = self._namespaces[client, name] = Namespace(name, client, self._host)
            self._tasks.start_soon(namespace.jobs.run)
            self._tasks.start_soon(namespace.pods.run)
        return self._namespaces[client, name]

    async def _connect(self, kubeconfig: str | None) -> tuple[Client, str]:
        """Return a client and its default namespace."""
        host = self._host
        settings = KubernetesSettings(kubeconfig=kubeconfig, section="kubernetesJob")
        requests, streams = (Access(settings, host, self._pod) for _ in range(2))
        await requests.load(credentials=False)
        namespace = "default"
        with suppress(PluginError):
            namespace = await requests.find_namespace()
        if requests.target.insecure:
            host.log.warning("kubernetesJob: insecure-skip-tls-verify is set in %s", kubeconfig)
        if (feature := requests.target.needs_library) is not None:
            if not official_client.is_installed():
                raise PluginError(
                    f"{kubeconfig}: {feature} needs Kubernetes' own client: {official_client.INSTALL_COMMAND}"
                )
            transport = await official_client.connect(host, settings, f"cronstable-k8s-jobs-{kubeconfig}")
            self._tasks.start_soon(transport.poll_files)
            return Client(host.clock, transport, transport, transport), namespace
        # Each access has its own TLS context, and the host keeps one pool per context.
        await requests.load()
        await streams.load()
        self._tasks.start_soon(requests.poll_files)
        self._tasks.start_soon(streams.poll_files)
        logs = HttpTransport(host, streams, self._logs)
        return Client(host.clock, HttpTransport(host, requests), HttpTransport(host, streams), logs), namespace
