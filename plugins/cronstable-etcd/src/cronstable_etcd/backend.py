"""The ``etcd`` election backend: runs the host's lease driver on etcd, with its background checks."""

from contextlib import closing
from dataclasses import replace

import anyio

from cronstable.api import ClusterView, ElectionContext, Host, PluginError, Seconds, Started, TlsLoader
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable_etcd import CAPABILITIES
from cronstable_etcd.gateway import Credentials, Gateway
from cronstable_etcd.lease import EtcdLeaseStore
from cronstable_etcd.quota import CHECK_INTERVAL, QuotaCheck
from cronstable_etcd.settings import EtcdSettings

POSTS_PER_ROUND = 5
"""Requests that must fit in one round: two for a renewal, the rest for failover and a new auth token."""


def make(context: ElectionContext, host: Host) -> EtcdElection:
    """Create the election without accessing files or the network."""
    settings = context.settings
    if not isinstance(settings, EtcdSettings):
        raise PluginError(f"cronstable-etcd: cluster.etcd was not parsed by this plugin: {type(settings).__name__}")
    return EtcdElection(context, host, settings)


def compute_timing(ttl: Seconds, connect_timeout: Seconds) -> tuple[LeaseTiming, Seconds]:
    """Return the lease timing and the timeout of one request in seconds.

    A store call makes several requests, so it may use the whole round. A watch ends early enough for the next read to
    extend quorum in time.
    """
    base = LeaseTiming.for_ttl(ttl, connect_timeout)
    post = min(connect_timeout, base.round_deadline / POSTS_PER_ROUND)
    return replace(base, op_timeout=base.round_deadline, watch=base.renew_every), post


class EtcdElection(LeaseBackend):
    """A ``LeaseBackend`` on etcd that also reloads its certificates and watches the quota."""

    def __init__(self, context: ElectionContext, host: Host, settings: EtcdSettings) -> None:
        self._settings = settings
        self._node_name = context.node_name
        timing, post_timeout = compute_timing(settings.ttl, context.connect_timeout)
        self._tls = TlsLoader(settings.tls, host, "cluster.etcd")
        credentials = Credentials.of(settings.username, settings.password)
        gateway = Gateway(host, settings.endpoints, post_timeout=post_timeout, tls=self._tls, credentials=credentials)
        self._gateway = gateway
        self._quota = QuotaCheck(gateway, host.clock)
        self._etcd = EtcdLeaseStore(host, gateway, settings.election, ttl=settings.ttl, watch=timing.watch)
        super().__init__(
            self._etcd, context, host, timing=timing, capabilities=CAPABILITIES, describe=self._describe_election
        )

    def view(self) -> ClusterView:
        """Return the cluster view, with the election's name and the leader's etcd lease id."""
        view = super().view()
        if view.lease is None:
            return view
        lease_id = str(self._etcd.lease_id) if view.is_leader else None
        expiry = view.lease.expiry if view.is_leader else None
        fields = (("electionName", self._settings.election), ("leaseId", lease_id))
        lease = replace(view.lease, identity=self._node_name, expiry=expiry, fields=fields)
        warnings = "; ".join(filter(None, (view.store_warning, self._quota.warning)))
        return replace(view, lease=lease, store_warning=warnings or None)

    async def rehearse(self) -> None:
        """Check that the certificates load."""
        await self._tls.load()

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Run the election. Raise ``PluginError`` before starting if the certificates do not load."""
        await self._tls.load()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._tls.poll_files)
            tasks.start_soon(self._poll_quota, host)
            with closing(self._gateway):
                await super().run(host, task_status=task_status)
            tasks.cancel_scope.cancel()

    async def _poll_quota(self, host: Host) -> None:
        while True:
            before = self._quota.warning
            if (warning := await self._quota.run()) and not before:
                host.log.warning("cluster: %s", warning)
            await host.clock.sleep(CHECK_INTERVAL)

    def _describe_election(self, identity: str) -> str:
        settings = self._settings
        where = ", ".join(settings.endpoints)
        return f"at {where} (election={settings.election}, identity={identity}, ttl={settings.ttl:g})"
