"""The ``filesystem`` election backend: checks the mount, then runs the host's lease driver on a lease file."""

import sys
from typing import Final

import anyio

from cronstable.api import ElectionContext, Host, PluginError, Seconds, Started, StoreUnavailable
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable_fs.layout import Layout
from cronstable_fs.lease import LANE, FilesystemLeaseStore
from cronstable_fs.probe import Findings, examine
from cronstable_fs.settings import CAPABILITIES, FilesystemSettings, Topology

TIMEOUT_FRACTION = 0.9
"""The store's timeout as a fraction of the driver's. The store times out first because its error names the cause."""

RETIRE_TIMEOUT: Final[Seconds] = 1.0
"""Seconds that shutdown waits to remove the process lock. It is short: a hung disk has already delayed the release."""


def make(context: ElectionContext, host: Host) -> FilesystemElection:
    """Create the election. No file is accessed, so a hung mount cannot block startup."""
    settings = context.settings
    if not isinstance(settings, FilesystemSettings):
        raise PluginError(f"cronstable-fs: cluster.filesystem was not parsed by this plugin: {settings!r}")
    return FilesystemElection(context, host, settings)


class FilesystemElection(LeaseBackend):
    """A ``LeaseBackend`` that starts only if the directory's locks work."""

    def __init__(
        self, context: ElectionContext, host: Host, settings: FilesystemSettings, platform: str = sys.platform
    ) -> None:
        self._settings = settings
        self._memory = context.memory
        self._platform = platform
        self._layout = Layout.of(settings.path, settings.deployment, settings.election)
        self._limits = LeaseTiming.for_ttl(settings.ttl, context.connect_timeout)
        self._lease_file = FilesystemLeaseStore(
            host,
            self._layout,
            settings.election,
            ttl=settings.ttl,
            op_timeout=TIMEOUT_FRACTION * self._limits.op_timeout,
            platform=platform,
            use_process_locks=settings.topology is not Topology.SHARED,
            expects_share=settings.topology is Topology.SHARED,
        )
        super().__init__(
            self._lease_file,
            context,
            host,
            timing=self._limits,
            capabilities=CAPABILITIES,
            lease_fields=(("path", settings.path), ("electionName", settings.election)),
            describe=self._describe_election,
        )

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Run the election. Raise ``PluginError`` if locks do not work or the directory has been replaced."""
        findings = await self._examine(host)
        where = f"cluster.backend filesystem: {self._settings.path}"
        if findings.refusal is not None:
            raise PluginError(
                f"cluster.backend filesystem: refusing to elect over {self._settings.path}: {findings.refusal}"
            )
        if findings.identity is not None:
            self._memory[self._layout.root] = findings.identity
        for text in findings.warnings:
            host.log.warning("%s: %s", where, text)
        try:
            await super().run(host, task_status=task_status)
        finally:
            with anyio.move_on_after(min(RETIRE_TIMEOUT, self._limits.op_timeout), shield=True):
                await self._retire(host)

    async def _retire(self, host: Host) -> None:
        try:
            await self._lease_file.retire()
        except StoreUnavailable as error:
            host.log.debug("cluster: the process lock is kept until this process ends: %s", error)

    async def _examine(self, host: Host) -> Findings:
        unique, settings = host.ids.token(), self._settings
        known = self._memory.get(self._layout.root)
        try:
            return await host.threads.run(
                lambda: examine(host.fs, host.clock, self._layout, unique, settings.topology, self._platform, known),
                timeout=self._limits.round_deadline,
                lane=LANE,
            )
        except TimeoutError:
            reason = f"no answer within {self._limits.round_deadline:g} s"
            if known is not None:
                # A later answer might come from the bare mount point, not from the share.
                return Findings(f"cannot verify that it is still the same directory: {reason}")
            return Findings(warnings=(f"its locks could not be tested: {reason}",))

    def _describe_election(self, identity: str) -> str:
        settings = self._settings
        return f"at {settings.path} (election={settings.election}, identity={identity}, ttl={settings.ttl:g})"
