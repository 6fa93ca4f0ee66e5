"""Reads the actions of the whole cluster: from a shared state store, or else from each node."""

from collections.abc import Sequence
from typing import Final

import anyio
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Seconds
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.commands import Action
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.requests.messenger import Messenger
from cronstable_daemon.features.cluster_view.rules.messages import describe_error, take_page
from cronstable_daemon.features.control.actions import records
from cronstable_daemon.features.control.actions.log import ActionLog

PEER_TIMEOUT: Final[Seconds] = 20.0
"""How long a peer has for all its pages."""
NO_END: Final = 1e12
"""Stands for an infinite time, which JSON lacks."""


class AskActions(Struct, frozen=True, tag="actions"):
    """The arguments of ``Actions.read``. ``last`` is the time and the id of the action that ends the previous page."""

    since: float
    last: tuple[float, str]
    limit: int
    selections: tuple[tuple[str, ...], ...]


class ActionPage(Struct, frozen=True):
    """A node's answer to ``AskActions``. ``more``: the size of a message has left actions out."""

    actions: tuple[Action, ...]
    more: bool
    problem: str | None


@define(kw_only=True, eq=False, repr=False, slots=False)
class ActionReader:
    """Implements ``cronstable.api.Actions``, which documents ``read``."""

    _loaded: LoadedConfig
    _own: ActionLog
    _runs: ClusterRuns
    _work: OwnWork
    _messenger: Messenger

    async def read(
        self, since: float, before: float, limit: int, *selections: Sequence[str]
    ) -> tuple[Sequence[Action], Sequence[str]]:
        ask = AskActions(since, (min(before, NO_END), ""), limit, tuple(map(tuple, selections)))
        found, own_problem = await self._read_own(ask)
        problems = [own_problem]
        coverage = self._runs.get_coverage()
        view = self._work.get_view()
        others = [each for each in self._runs.list_members() if each.name != self._loaded.node]
        if coverage.source == "none":
            problems.append("only this node's actions are shown, because it has no contact with another")
        elif coverage.source == "peers":
            async with anyio.create_task_group() as tasks:
                for peer in others:
                    tasks.start_soon(self._ask, peer.name, ask, found, problems)
            if view is not None and view.lease is None and view.cluster_size > len(others) + 1:
                problems.append("a node cannot be asked for its actions: it has never been in contact")
        found = records.take_newest(found, limit)
        if own_problem is None:
            oldest = found[-1].at if found and len(found) == limit else since
            problems += await self._own.explain_forgotten(oldest, before)
        return found, sorted(set(filter(None, problems)))

    async def answer(self, ask: AskActions) -> ActionPage:
        """Return a page of the actions that this node has."""
        found, problem = await self._read_own(ask)
        return ActionPage(*take_page(found), problem)

    async def _read_own(self, ask: AskActions) -> tuple[list[Action], str | None]:
        is_selected = records.make_filter(ask.selections, self._loaded.jobs, self._loaded.names.get_present)

        def is_wanted(action: Action) -> bool:
            return action.at >= ask.since and (action.at, action.id) < ask.last and is_selected(action)

        # Twice the limit leaves room for records that are stored twice or late.
        depth = records.KEPT if ask.selections or ask.last[0] < NO_END else 2 * ask.limit
        return await self._own.read(is_wanted, ask.limit, depth)

    async def _ask(self, node: str, ask: AskActions, found: list[Action], problems: list[str | None]) -> None:
        """Add a peer's actions to ``found``."""
        try:
            with anyio.fail_after(PEER_TIMEOUT):
                while True:
                    page = await self._messenger.ask(node, ask, ActionPage, PEER_TIMEOUT)
                    found += page.actions
                    problems.append(page.problem)
                    if not page.more:
                        return
                    last = page.actions[-1]
                    ask = replace(ask, last=(last.at, last.id), limit=ask.limit - len(page.actions))
        except OSError as error:
            problems.append(f"{node} cannot be asked for its actions: {describe_error(error)}")
