"""The ``kubernetes`` election backend: runs the host's lease driver on a Lease and reloads rotated credentials."""

from dataclasses import replace

import anyio

from cronstable.api import ClusterView, ElectionContext, Host, PluginError, Seconds, Started
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable_k8s import CAPABILITIES
from cronstable_k8s import official_client as library
from cronstable_k8s.access import Access, PodEnvironment
from cronstable_k8s.leases import LeaseClient
from cronstable_k8s.settings import ClientLibrary, KubernetesSettings
from cronstable_k8s.store import KubernetesLeaseStore
from cronstable_k8s.transport import HttpTransport, Transport

REQUESTS_PER_ROUND = 4
"""Requests that must fit in one round: three for a renewal with a conflict, and one that gets no answer."""

POLL_INTERVAL: Seconds = 0.3
"""Seconds that the driver pauses between reads. It can be short because the store limits its own request rate."""


def make(context: ElectionContext, host: Host) -> KubernetesElection:
    """Create the election without accessing files or the network."""
    settings = context.settings
    if not isinstance(settings, KubernetesSettings):
        raise PluginError(
            f"cronstable-k8s: cluster.kubernetes was not parsed by this plugin: {type(settings).__name__}"
        )
    return KubernetesElection(context, host, settings)


def compute_timing(settings: KubernetesSettings, connect_timeout: Seconds) -> tuple[LeaseTiming, Seconds]:
    """Return the lease timing and the timeout of one request. A store call of several requests may take a round."""
    timing = LeaseTiming(
        ttl=float(settings.duration),
        renew_every=settings.retry,
        round_deadline=settings.renew_deadline,
        op_timeout=settings.renew_deadline,
        poll=min(POLL_INTERVAL, settings.retry),
        # Long enough for two renewals, each of which ends the wait.
        watch=min(2 * settings.retry + 1, settings.renew_deadline),
    )
    return timing, min(connect_timeout, settings.renew_deadline / REQUESTS_PER_ROUND)


class KubernetesElection(LeaseBackend):
    """A ``LeaseBackend`` on a Kubernetes Lease that also reloads its credentials."""

    def __init__(
        self, context: ElectionContext, host: Host, settings: KubernetesSettings, pod: PodEnvironment | None = None
    ) -> None:
        self._settings = settings
        self._host = host
        timing, timeout = compute_timing(settings, context.connect_timeout)
        self._access = Access(settings, host, pod)
        self._leases = LeaseClient(host, settings.name, timeout=timeout)
        store = KubernetesLeaseStore(host, self._leases, ttl=timing.ttl, pace=settings.retry, watch=timing.watch)
        self._identity = settings.identity or context.node_name
        super().__init__(
            store,
            context,
            host,
            timing=timing,
            capabilities=CAPABILITIES,
            identity=settings.identity,
            describe=self._describe_election,
        )

    def view(self) -> ClusterView:
        """Return the cluster view, with the Lease's name and namespace."""
        view = super().view()
        if view.lease is None:
            return view
        fields = (("name", self._settings.name), ("namespace", self._leases.namespace or None))
        expiry = view.lease.expiry if view.is_leader else None
        return replace(view, lease=replace(view.lease, identity=self._identity, expiry=expiry, fields=fields))

    async def rehearse(self) -> None:
        """Check that the credentials load."""
        transport = await self._connect()
        if isinstance(transport, library.LibraryTransport):
            await transport.require_client()

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Run the election. Raise ``PluginError`` before starting if the credentials do not load."""
        transport = await self._connect()
        self._leases.connect(transport, await self._access.find_namespace())
        async with anyio.create_task_group() as tasks:
            poll_files = (
                transport.poll_files if isinstance(transport, library.LibraryTransport) else self._access.poll_files
            )
            tasks.start_soon(poll_files)
            await super().run(host, task_status=task_status)
            tasks.cancel_scope.cancel()

    async def _connect(self) -> Transport:
        settings, access = self._settings, self._access
        wanted = settings.client_library
        if wanted is ClientLibrary.LIBRARY or (wanted is ClientLibrary.AUTO and library.is_installed()):
            await access.load(credentials=False)
            return await library.connect(self._host, settings)
        await access.load()
        if access.target.needs_library is not None:
            raise PluginError(
                f"cluster.kubernetes.kubeconfig: {settings.kubeconfig}: {access.target.needs_library} needs "
                f"Kubernetes' own client: {library.INSTALL_COMMAND}, and clientLibrary: auto or library"
            )
        if access.target.insecure:
            self._host.log.warning(
                "cluster: insecure-skip-tls-verify is set in %s: anyone who can impersonate the apiserver can make "
                "every node a leader",
                settings.kubeconfig,
            )
        return HttpTransport(self._host, access)

    def _describe_election(self, identity: str) -> str:
        settings = self._settings
        where = f"{self._leases.namespace}/{settings.name}"
        return f"at Lease {where} (identity={identity}, leaseDuration={settings.duration}, retry={settings.retry:g})"
