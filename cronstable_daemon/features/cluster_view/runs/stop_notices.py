"""Sends the updates of a stopping node to its peers. They cannot fetch them, because its port is closed.

The updates list the active runs, and go on until the last of them has ended.
"""

from contextlib import suppress
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.run_lists import DEAD_AFTER, REFRESH_INTERVAL
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.messages import AskRuns, Cursor, Stopping, decode, encode
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed

FIRST_TIMEOUT: Final[Seconds] = 0.5
"""How long a peer that does not answer can delay the handover."""
LAST_TIMEOUT: Final[Seconds] = 2.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class StopNotices:
    """The sender of a stopping node's updates.

    Each peer gets one at the stop, after each change, every ``REFRESH_INTERVAL``, and at the exit.
    """

    _tasks: TaskGroup
    _feed: PeerFeed
    _own: OwnWork

    def __attrs_post_init__(self) -> None:
        self.exchange: PeerExchange | None = None
        """The exchange of the election that the stop has ended."""
        self._requests: dict[str, AskRuns] = {}  # the latest of each peer
        self._changed: list[EventWakeup] = []
        self._sending = anyio.CancelScope()

    def follow(self, request: AskRuns) -> None:
        """Note how much a peer has fetched, so that the notices continue there. End the runs that it replaces."""
        if request.sender is not None:
            self._requests[request.sender.name] = request
        self._own.end_replaced(request.replaces)

    def wake(self) -> None:
        """Send an update now, if this node is stopping."""
        for changed in self._changed:
            changed.set()

    async def begin(self, exchange: PeerExchange) -> None:
        """Send the first update, so that the next owner of a job knows its active runs. Then keep sending."""
        self.exchange = exchange
        await self._send_to_all(exchange, FIRST_TIMEOUT, is_last=False)
        self._tasks.start_soon(self._keep_sending, exchange)

    async def finish(self) -> None:
        """Send the last update."""
        self._sending.cancel()
        if self.exchange is not None:
            await self._send_to_all(self.exchange, LAST_TIMEOUT, is_last=True)

    async def _send_to_all(self, exchange: PeerExchange, timeout: Seconds, *, is_last: bool) -> None:
        with anyio.move_on_after(timeout):
            async with anyio.create_task_group() as tasks:
                for name in exchange.list_peers():
                    tasks.start_soon(self._send, exchange, name, is_last)

    async def _keep_sending(self, exchange: PeerExchange) -> None:
        with self._sending:
            async with anyio.create_task_group() as tasks:
                for name in exchange.list_peers():
                    tasks.start_soon(self._keep_sending_to, exchange, name)

    async def _keep_sending_to(self, exchange: PeerExchange, name: str) -> None:
        changed = EventWakeup()
        self._changed.append(changed)
        while True:
            await changed.wait(REFRESH_INTERVAL)
            changed.clear()
            await self._send(exchange, name, is_last=False)

    async def _send(self, exchange: PeerExchange, name: str, is_last: bool) -> None:
        has_more = True
        with suppress(OSError, ValueError):  # The peer is gone, or its plugin carries no messages.
            while has_more:
                request = self._requests.get(name) or AskRuns(Cursor(), self._feed.list_unwanted(exchange.list_peers()))
                update = self._feed.answer(request)
                has_more = update.more
                update = replace(update, valid_for=DEAD_AFTER, stopped=is_last and not has_more)
                replaced = decode(await exchange.ask(name, encode(Stopping(update))), list[str])
                self._requests[name] = replace(request, cursor=request.cursor.advance(update))
                self._own.end_replaced(replaced)
