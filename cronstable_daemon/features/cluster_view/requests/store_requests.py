"""Sends requests between nodes through the state store.

All requests go into one stream, so one read finds them. Each answer is a document, which its reader deletes. A node
reuses the names of these documents, because a store may keep something for every name that it has seen.
"""

import math
from itertools import count
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct, to_builtins

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.host import Host
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.client import Conflict, StateClient, Stored
from cronstable_daemon.engine.state.rules.records import WriteKind, make_stream_name
from cronstable_daemon.features.cluster_view.requests.handlers import RequestHandlers
from cronstable_daemon.features.cluster_view.rules.messages import ReplyEnvelope, RequestEnvelope
from cronstable_daemon.features.cluster_view.runs.channels import ChannelSelector
from cronstable_daemon.features.cluster_view.runs.listening import AFTER_REQUEST, ListeningWindow
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.store_feed import KEPT, StoreFeed
from cronstable_daemon.model.decoding import decode_as

STREAM: Final = "fleet/requests"
ANSWERS: Final = "fleet/answers"
POLL_INTERVAL: Final[Seconds] = 1.0
QUICK_INTERVAL: Final[Seconds] = 0.1
QUICK_TIME: Final[Seconds] = 1.5
"""How long a node polls quickly for an answer, or for the request that follows its own answer."""
ANSWER_LIFETIME: Final[Seconds] = 8.0
"""The time after which a node deletes its answer, in case the reader has gone."""
CONFLICT_TRIES: Final = 5
FINISH_TIMEOUT: Final[Seconds] = 2.0
SWEEP_INTERVAL: Final[Seconds] = 3600.0
SWEEP_AGE: Final[Seconds] = 300.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoreRequests:
    """Both ends of a request through the state store."""

    _tasks: TaskGroup
    _host: Host
    _state: StateClient
    _replica: Replica
    _feed: StoreFeed
    _listening: ListeningWindow
    _channels: ChannelSelector
    _handlers: RequestHandlers

    def __attrs_post_init__(self) -> None:
        self._clock = self._host.clock
        self._slots: set[int] = set()
        self._heard_at: dict[str, float] = {}  # by node: the boot time of its latest answer
        self._after = ""
        self._store_id = (0, 0)
        self._read_at = self._answered_at = self._swept_at = -math.inf
        self._answered = EventWakeup()
        self._working = 0
        self._written: set[tuple[str, str]] = set()  # the name and version of each answer that may still exist

    # -- asking -------------------------------------------------------------------------------------------------------

    def can_ask(self, node: str) -> bool:
        """Return True if ``node`` is in contact through the store."""
        return self._replica.get_update(node) is not None and self._channels.takes_requests and self._state.is_open

    def is_listening(self, node: str) -> bool:
        """Return True if ``node`` answers within a second or two. Otherwise it needs up to ``IDLE_INTERVAL``."""
        update = self._replica.get_update(node)
        is_recent = self._clock.now().boot - self._heard_at.get(node, -math.inf) < AFTER_REQUEST / 2
        return self.can_ask(node) and (is_recent or bool(update and update.busy))

    async def ask(self, node: str, request: Struct, within: Seconds) -> bytes:
        """Return the answer of ``node``. Raise ``OSError`` without one. The request may take effect even then."""
        if (update := self._replica.get_update(node)) is None:
            raise OSError("it is not in contact")
        slot = next(number for number in count() if number not in self._slots)
        at, token = self._clock.now().wall, self._host.ids.token(6)
        envelope = RequestEnvelope(token, self._replica.node, slot, update.sender.instance, at, within, request)
        self._slots.add(slot)
        self._sweep_if_due()
        try:
            with anyio.move_on_after(within):
                if not await self._state.append(WriteKind.FLEET, STREAM, to_builtins(envelope), keep=KEPT):
                    raise OSError("the state store does not answer")
                if not self.is_listening(node):
                    self._feed.call(node)
                body = await self._collect(envelope)
                self._heard_at[node] = self._clock.now().boot
                return body
        finally:
            self._slots.remove(slot)
        raise OSError(f"no answer within {within:g} s")

    async def _collect(self, envelope: RequestEnvelope) -> bytes:
        """Wait for the answer to ``envelope``. Late answers to earlier requests are deleted on the way."""
        name, began = _name_answer(envelope), self._clock.now().boot
        while True:
            await self._clock.sleep(QUICK_INTERVAL * (1 if self._clock.now().boot - began < QUICK_TIME else 3))
            found = await self._state.get(name)
            if isinstance(found, Stored):
                await self._state.delete(name, found.version)
                if (reply := decode_as(ReplyEnvelope, found.data)) is not None and reply.id == envelope.id:
                    return reply.body.encode("ascii", "replace")

    # -- answering ----------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Answer the requests for this node while it listens, until cancelled."""
        while True:
            while not (self._channels.takes_requests and self._listening.is_on):
                await self._listening.wait()
            await self._read()
            self._answered.clear()
            is_quick = self._clock.now().boot - self._answered_at < QUICK_TIME
            await self._answered.wait(QUICK_INTERVAL if is_quick else POLL_INTERVAL)
            self._feed.announce_busy()

    async def _read(self) -> None:
        if self._store_id != (store_id := (self._state.generation, self._feed.replacements)):
            self._store_id = store_id
            self._after = ""
            self._read_at = -math.inf
        began, own = self._clock.now(), self._replica.sender().instance
        if (found := await self._state.read_after(STREAM, self._after, KEPT)) is None:
            return
        for name, data in found:
            self._after, envelope = name, decode_as(RequestEnvelope, data)
            if envelope is None or envelope.to != own:
                continue
            if (request := self._handlers.parse_stored(envelope.request)) is None:
                continue
            # The request was written after the previous read, whatever its node's clock says.
            if min(began.wall - envelope.at, began.boot - self._read_at) <= envelope.within:
                self._working += 1
                self._listening.extend(AFTER_REQUEST)
                self._tasks.start_soon(self._reply, envelope, request)
        self._read_at = began.boot

    async def _reply(self, envelope: RequestEnvelope, request: Struct) -> None:
        name, version = _name_answer(envelope), None
        try:
            version = await self._put(name, envelope, await self._handlers.answer_stored(request))
        except Exception:
            self._host.log.exception("cluster: answering a request of %s failed", envelope.sender)
        finally:
            self._working -= 1
        self._answered_at = self._clock.now().boot
        self._answered.set()
        self._sweep_if_due()
        if version is not None:
            self._written.add((name, version))
            await self._clock.sleep(ANSWER_LIFETIME)
            await self._state.delete(name, version)
            self._written.discard((name, version))

    async def _put(self, name: str, envelope: RequestEnvelope, body: bytes) -> str | None:
        """Write an answer and return its version, or None if that fails.

        An earlier answer of that name stays until its reader deletes it, so a conflict is tried again.
        """
        data = to_builtins(ReplyEnvelope(envelope.id, self._clock.now().wall, body.decode("ascii")))
        for _ in range(CONFLICT_TRIES):
            result = await self._state.put(name, data, None)
            if not isinstance(result, Conflict):
                return result.version if isinstance(result, Stored) else None
            await self._clock.sleep(2 * QUICK_INTERVAL)
        return None

    async def finish(self) -> None:
        """Give the other nodes a moment to read this node's last answers, and then delete them."""
        with anyio.move_on_after(FINISH_TIMEOUT):
            while self._working or self._clock.now().boot - self._answered_at < QUICK_TIME / 2:
                await self._clock.sleep(QUICK_INTERVAL)
        with anyio.move_on_after(FINISH_TIMEOUT):
            for name, version in sorted(self._written):
                await self._state.delete(name, version)

    def _sweep_if_due(self) -> None:
        if self._clock.now().boot - self._swept_at > SWEEP_INTERVAL:
            self._swept_at = self._clock.now().boot
            self._heard_at = {node: at for node, at in self._heard_at.items() if node in self._replica.members}
            self._tasks.start_soon(self._sweep)

    async def _sweep(self) -> None:
        """Delete the answers that remain because both their nodes died, or lost the store."""
        for name in await self._state.names("documents", f"{ANSWERS}/") or ():
            found = await self._state.get(name)
            if isinstance(found, Stored):
                reply = decode_as(ReplyEnvelope, found.data)
                if reply is None or self._clock.now().wall - reply.at > SWEEP_AGE:
                    await self._state.delete(name, found.version)


def _name_answer(envelope: RequestEnvelope) -> str:
    return make_stream_name(ANSWERS, envelope.sender, str(envelope.slot))
