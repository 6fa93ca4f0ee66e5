"""Announces that another node has gone silent, and that it is back. The cluster sends each message once."""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum, auto
from typing import Final

from attrs import define
from msgspec import structs, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.cluster_runs import Member
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.notifier import HealthChange, HealthEvent
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL, Outage
from cronstable_daemon.engine.state.client import StateClient, Stored, Unavailable
from cronstable_daemon.features.cluster_view.rules.node_status import Silences
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.monitors.rules.silences import (
    Announced,
    SilenceChange,
    add_reported,
    excuse_replaced,
    find_change,
    note_count,
)
from cronstable_daemon.model.decoding import decode_as

DOCUMENT: Final = "silent-nodes"
RETURN_TIME: Final[Seconds] = 60.0
"""How long the other nodes get to send an update, after this node was out of contact itself."""


class _Contact(Enum):
    """This node's own contact with the cluster. Unless it is ``STEADY``, a silence may be this node's own fault."""

    NOT_YET = auto()
    """This node has not been in contact since it began to check. Its first contact is ``STEADY`` at once."""
    LOST = auto()
    """This node has been in contact, and is not now."""
    REGAINED = auto()
    """This node is in contact again, and the other nodes still have ``RETURN_TIME`` to send an update."""
    STEADY = auto()
    """This node is in contact, and can judge the other nodes."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class SilentNodes:
    """Watches the members that ``status`` shows as silent.

    Every node watches. With a shared state store, the node that records a change there sends its message. Without one,
    the first by name of the other nodes that are up sends it. The silent nodes then travel in the node statuses, so
    that a sender that restarts neither loses nor repeats a message.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _state: StateClient
    _cluster_runs: ClusterRuns
    _has_left: Callable[[str], bool]
    _statuses: StatusExchange
    _mutes: Mutes
    _reports: ReportSender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._outages: defaultdict[str, Outage] = defaultdict(Outage)
        self._announced = Announced()
        self._silences = Silences()
        self._settled: object = None  # what this node saw when it last had nothing left to announce
        self._contact = _Contact.NOT_YET
        self._last_lost_at = 0.0  # the boot time of the last check that found the contact lost
        self._config_loaded = EventWakeup()

    def load(self) -> None:
        """Begin to check, if the new configuration asks for these events."""
        self._settled = None  # A new window needs the count of the nodes.
        self._config_loaded.set()

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            while not self._is_wanted():
                self._statuses.share_silences(None)
                self._config_loaded.clear()
                await self._config_loaded.wait()
            await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))
            if not self._is_wanted():
                continue
            self._exchange_silences()
            self._update_contact()
            if self._contact is _Contact.STEADY:
                await self._check()
            else:
                for outage in self._outages.values():
                    outage.skip_check(self._clock.now().boot)

    def _exchange_silences(self) -> None:
        """Adopt the latest announcement of another node, and share the nodes that are silent."""
        if self._state.shared:
            self._silences = Silences()
            self._statuses.share_silences(None)
            return
        for other in self._read_silences().values():
            if other.order > self._silences.order:
                self._silences = structs.replace(self._silences, order=other.order, announced=other.announced)
                self._announced, self._settled = Announced(other.announced), None
        silent = [each for each in self._find_members().values() if each.status == "silent"]
        last_contacts = {each.name: each.last_contact or 0.0 for each in silent}
        self._silences = structs.replace(self._silences, last_contacts=last_contacts)
        self._statuses.share_silences(self._silences)

    def _read_silences(self) -> dict[str, Silences]:
        return {each.node: each.silences for each in self._statuses.list_statuses() if each.silences is not None}

    def _find_members(self) -> dict[str, Member]:
        known = {each.name: each for each in self._cluster_runs.list_members() if each.status != "unknown"}
        members = add_reported(known, [self._silences, *self._read_silences().values()], self._clock.now().wall)
        return {name: each for name, each in members.items() if not self._has_left(name)}

    def _is_wanted(self) -> bool:
        return self._reports.is_selected("node_silence") or self._reports.is_selected("node_recovery")

    def _update_contact(self) -> None:
        boot = self._clock.now().boot
        is_in_contact = self._is_in_contact()
        if self._contact is _Contact.NOT_YET:
            if is_in_contact:
                self._contact = _Contact.STEADY
        elif not is_in_contact:
            self._contact = _Contact.LOST
            self._last_lost_at = boot
        elif self._contact is not _Contact.STEADY:
            has_waited = boot >= self._last_lost_at + RETURN_TIME
            self._contact = _Contact.STEADY if has_waited else _Contact.REGAINED

    def _is_in_contact(self) -> bool:
        status = self._state.status()
        if self._state.shared or self._cluster_runs.get_coverage().source == "store":
            return status is not None and not (status.error or status.write_error)
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            view = self._cluster.view()
            return view is None or view.quorate or view.stale
        return False

    async def _check(self) -> None:
        if any(each.status == "silent" for each in self._cluster_runs.list_members()):
            await self._cluster_runs.refresh()
        members = self._find_members()
        min_duration = self._mutes.min_problem_duration
        self._outages = defaultdict(Outage, {name: self._outages[name] for name in members})
        silent = []
        back = []
        for name, outage in self._outages.items():
            is_silent = members[name].status == "silent"
            outage.check(self._clock.now().boot, is_failing=is_silent, min_duration=min_duration)
            # A node whose state has only just changed is in neither list.
            if is_silent and outage.is_open:
                silent.append(name)
            elif not is_silent and not outage.is_open:
                back.append(name)
        up = [name for name in back if members[name].status == "up"]
        if len(up) > 1:
            # The others know better whether this node has been back for long enough.
            back.remove(self._loaded.node)
        seen = (silent, back, up)
        if seen != self._settled and await self._announce(members, silent, back, up):
            self._settled = seen

    async def _announce(
        self, members: Mapping[str, Member], silent: Collection[str], back: Collection[str], up: Collection[str]
    ) -> bool:
        """Send what has changed, if that is this node's task. Return False to be called again."""
        if self._state.shared:
            change = await self._store_change(members, silent, back)
        else:
            change = self._share_change(find_change(self._announced, silent, back), up)
        if change is None:
            return False
        self._announced = change.after
        for name in change.gone:
            self._send("node_silence", name, _describe_silence(members[name], self._loaded.node))
        for name in change.returned:
            self._send("node_recovery", name, "")
        return True

    def _share_change(self, change: SilenceChange, up: Collection[str]) -> SilenceChange | None:
        """Return what this node sends of a change, without a shared store. Return None to wait for another sender."""
        if change.after == self._announced:
            return change
        me = self._loaded.node
        # A node that is back may not know that it was announced.
        sender = min((name for name in up if name not in change.returned), default=me)
        if sender == me:
            order = max(int(self._clock.now().wall), self._silences.order + 1)
            self._silences = structs.replace(self._silences, order=order, announced=change.after.nodes)
            self._statuses.share_silences(self._silences)
            return change
        if sender in self._read_silences():
            return None
        # The sender publishes no silences, as when its files ask for no such messages. A wait might never end.
        return SilenceChange(gone=[], returned=[], after=change.after)

    async def _store_change(
        self, members: Mapping[str, Member], silent: Collection[str], back: Collection[str]
    ) -> SilenceChange | None:
        """Update the shared record. Return None if the store did not answer, or if another node was faster."""
        found = await self._state.get(DOCUMENT)
        if isinstance(found, Unavailable):
            return None
        version = found.version if isinstance(found, Stored) else None
        before = (decode_as(Announced, found.data) if isinstance(found, Stored) else None) or Announced()
        change = find_change(before, silent, back)
        if (windows := self._loaded.config.site_windows) and not self._mutes.covers_nodes:
            change = note_count(excuse_replaced(change, members, windows.muting), members)
        if change.after == before or not self._state.shared:
            return change
        written = await self._state.put(DOCUMENT, to_builtins(change.after), version)
        return change if isinstance(written, Stored) else None

    def _send(self, event: HealthEvent, node: str, detail: str) -> None:
        self._reports.announce(HealthChange(event, node, self._clock.now().wall, detail, self._loaded.hostname))


def _describe_silence(member: Member, observer: str) -> str:
    since = datetime.fromtimestamp(member.last_contact or 0, UTC).isoformat(timespec="seconds")
    return f"{observer} has had no update from it since {since}"
