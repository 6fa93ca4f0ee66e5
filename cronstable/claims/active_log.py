"""One claim log of a running election: the store's side of it, the machine, and the entries."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct

from cronstable.claims.handover import HandoverNotes
from cronstable.claims.rules.handover import Handover
from cronstable.claims.rules.session import Session
from cronstable.claims.rules.sweep import Mode, auto_window
from cronstable.model.clock import Clock
from cronstable.model.job import Json
from cronstable.plugin.contract.lease_store import Claims
from cronstable.plugin.contract.system import Ids
from cronstable.runs.launcher import Launcher


class ActiveLog(Struct, frozen=True):
    """A session with what it is bound to, from the start of an election to its end."""

    claims: Claims
    session: Session
    entries: HandoverNotes


def open_log(
    claims: Claims,
    catch_up: Mapping[str, Json],
    launcher: Launcher,
    clock: Clock,
    ids: Ids,
    token: str,
    former: Iterable[str],
) -> ActiveLog:
    """Begin with ``claims``. ``token``: of this process and this election; ``former``: of those that it had before."""
    given, limit = catch_up.get("window", "auto"), catch_up.get("limit", 100)
    handover = Handover(token, claims.ttl, former)
    session = Session(
        launcher.node,
        token,
        handover,
        window=float(given) if isinstance(given, int | float) else auto_window(claims.worst_handover),
        mode=Mode(str(catch_up.get("mode", "all"))),
        limit=limit if isinstance(limit, int) else 100,
    )
    return ActiveLog(claims, session, HandoverNotes(claims, session, launcher, clock, ids))
