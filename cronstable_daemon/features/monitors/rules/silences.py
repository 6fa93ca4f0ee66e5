"""Decides which silent nodes are news, and what a node learns about them from the others."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct

from cronstable.model.cluster_runs import Member
from cronstable_daemon.features.cluster_view.rules.node_status import Silences
from cronstable_daemon.features.cluster_view.rules.table import RETIRED_AFTER

NODES_KEPT: Final = 1000


class Announced(Struct, frozen=True):
    """The nodes that were announced as silent and are not back, oldest first."""

    nodes: tuple[str, ...] = ()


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
    return SilenceChange(gone, returned, Announced((*still_silent, *gone)[-NODES_KEPT:]))


def add_reported(members: Mapping[str, Member], shared: Iterable[Silences], now: float) -> dict[str, Member]:
    """Return ``members`` with the nodes that fell silent before this daemon could hear from them."""
    reported = {}
    for silences in shared:
        for name, last_contact in silences.last_contacts.items():
            if now < last_contact + RETIRED_AFTER:
                reported[name] = Member(name, "silent", last_contact=last_contact)
    return {**reported, **members}
