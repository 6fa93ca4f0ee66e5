"""Decides which silent nodes are news, and what a node learns about them from the others."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.cluster_runs import Member
from cronstable.model.maintenance import WindowSet
from cronstable_daemon.features.cluster_view.rules.node_status import Silences
from cronstable_daemon.features.cluster_view.rules.table import RETIRED_AFTER

NODES_KEPT: Final = 1000
CONTACT_MARGIN: Final = 60
"""How many seconds before a window a node's last update may be."""


class Announced(Struct, frozen=True):
    """The nodes that were announced as silent and are not back, oldest first.

    ``up``: how many nodes were up before a maintenance window for all jobs, or 0.
    """

    nodes: tuple[str, ...] = ()
    up: int = 0


class SilenceChange(Struct, frozen=True):
    """The nodes that have ``gone`` silent or ``returned`` since the last announcement, and the record ``after`` it."""

    gone: list[str]
    returned: list[str]
    after: Announced


def find_change(before: Announced, silent: Collection[str], back: Collection[str]) -> SilenceChange:
    """Compare the announced nodes with those that are ``silent`` or ``back`` now."""
    gone = [name for name in silent if name not in before.nodes]
    returned = [name for name in before.nodes if name in back]
    still_silent = [name for name in before.nodes if name not in back]
    return SilenceChange(gone, returned, Announced((*still_silent, *gone)[-NODES_KEPT:], before.up))


def excuse_replaced(change: SilenceChange, members: Mapping[str, Member], muting: WindowSet) -> SilenceChange:
    """Leave out the nodes that have fallen silent in a window, if as many nodes are up as before it.

    A container that stops while the store is away cannot say so, and its successor has another name.
    """
    if not 0 < change.after.up <= _count_up(members):
        return change
    contacts = {name: members[name].last_contact or 0 for name in change.gone}
    gone = [name for name, at in contacts.items() if not muting.list_spans(at, at + CONTACT_MARGIN)]
    return replace(change, gone=gone)


def note_count(change: SilenceChange, members: Mapping[str, Member]) -> SilenceChange:
    """Record how many nodes are up, unless a silence is still to be judged by the former count."""
    if any(each.status == "silent" and name not in change.after.nodes for name, each in members.items()):
        return change
    return replace(change, after=replace(change.after, up=_count_up(members)))


def _count_up(members: Mapping[str, Member]) -> int:
    return sum(each.status == "up" for each in members.values())


def add_reported(members: Mapping[str, Member], shared: Iterable[Silences], now: float) -> dict[str, Member]:
    """Return ``members`` with the nodes that fell silent before this daemon could hear from them."""
    reported = {}
    for silences in shared:
        for name, last_contact in silences.last_contacts.items():
            if now < last_contact + RETIRED_AFTER:
                reported[name] = Member(name, "silent", last_contact=last_contact)
    return {**reported, **members}
