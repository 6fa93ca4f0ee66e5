"""Describes this daemon for its updates to the other nodes."""

from functools import cached_property
from typing import Final
from urllib.parse import urlsplit

from attrs import define

from cronstable import __version__
from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.job import Json
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.messages import Lifetime, Sender
from cronstable_daemon.features.cluster_view.rules.waits import View

SETTLING_TIME: Final = 10
"""For so many seconds after a new cluster has a quorum, or a quorum has a new job, the owners may still change."""
WAITS_PER_SECOND: Final = 2000
"""A list of more waiting attempts is read again only after a second for every so many, because that takes long."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class SelfDescription:
    """What an update says about this daemon besides its runs: who it is, and what waits on it."""

    _loaded: LoadedConfig
    _own: OwnWork
    _log_stores: LogStores
    _clock: Clock
    _ids: Ids

    def __attrs_post_init__(self) -> None:
        self.term: int | None = None
        """The fence of the lease, while this node leads."""
        self.stopped_at: EpochSeconds | None = None
        """When this daemon began to stop."""
        self.formed_at: EpochSeconds | None = None
        """When an election without a lease first had a quorum. The nodes pass it on, so it outlasts their restarts."""
        self._started_at = self._idle_after = int(self._clock.now().wall)
        self._waits: View = ({}, {}, {})
        self._waits_read_at = 0.0

    @cached_property
    def _instance(self) -> str:
        return self._ids.token(6)

    def note_quorum(self, at: EpochSeconds) -> None:
        """Note a time at which the cluster had a quorum."""
        self.formed_at = min(at, self.formed_at or at)

    def note_start(self, at: EpochSeconds) -> None:
        """Note that this daemon starts an elected job for a scheduled time."""
        self._idle_after = max(self._idle_after, at)

    def describe_sender(self) -> Sender:
        """Return this daemon as the sender of a message."""
        loaded = self._loaded
        address = find_web_address(loaded.config.sections.get("web", {}).get("listen"), loaded.hostname)
        lifetime = Lifetime(self._started_at, self.stopped_at, self.formed_at, self._idle_after)
        cluster = loaded.config.cluster
        elects = cluster is not None and cluster.elect_leader
        return Sender(
            loaded.node,
            self._instance,
            __version__,
            address,
            self.term,
            drained=self._own.is_drained,
            lifetime=lifetime,
            log_problem=self._log_stores.problem,
            log_place=self._log_stores.place,
            gives_way=elects and bool(loaded.config.unrunnable_jobs),
            never_leads=loaded.never_leads,
        )

    def read_waits(self) -> View:
        """Return this node's waiting attempts, pools and retries."""
        boot = self._clock.now().boot
        if boot >= self._waits_read_at + (len(self._waits[0]) + len(self._waits[2])) // WAITS_PER_SECOND:
            self._waits, self._waits_read_at = self._own.describe_waits(), boot
        return self._waits


def find_web_address(listen: Json, hostname: str) -> str | None:
    """Return the URL in ``web.listen`` that other machines most likely reach. A wildcard becomes ``hostname``."""
    addresses = listen if isinstance(listen, list) else [listen]
    urls = [urlsplit(text) for text in addresses if isinstance(text, str)]
    usable = [url for url in urls if url.scheme in ("http", "https") and url.port != 0]
    # A loopback address is the last choice.
    url = min(usable, key=lambda url: url.hostname in ("localhost", "127.0.0.1", "::1"), default=None)
    if url is None:
        return None
    if url.hostname in (None, "*", "0.0.0.0", "::"):
        port = f":{url.port}" if url.port else ""
        return f"{url.scheme}://{hostname}{port}"
    return f"{url.scheme}://{url.netloc}"
