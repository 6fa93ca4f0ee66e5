"""Sends requests to the leader and returns its answers, as fields of the node statuses.

Without a claim log, the node that owns the request's job takes the leader's place.
"""

import logging
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final, Protocol, cast

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Verdict
from cronstable.model.job import is_every_node
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.features.cluster_view.rules.node_status import ReceivedStatus
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.model.decoding import decode_as

ANSWER_TIMEOUT: Final[Seconds] = 9.0
"""How long a call waits for the leader, which reads the node statuses every 5 seconds."""
CHECK_INTERVAL: Final[Seconds] = 0.02


class Request(Protocol):
    """A question or an order about a job."""

    @property
    def job(self) -> str: ...


class _Handler(Struct, frozen=True):
    answer: Callable[[Any], Awaitable[object]]
    acts: bool


class _ReceivedCall(Struct):
    """A request that this node has read. ``fence`` is that of the term which it led then, or None."""

    fence: int | None
    is_begun: bool = False


@define(kw_only=True, eq=False, repr=False, slots=False)
class LeaderCalls:
    """Both ends of a request to the leader. A request is a tagged ``Struct`` with a ``job``.

    After a failover the next leader may get the same request, so a second execution must change nothing.
    """

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _cluster: ClusterManager
    _claims: ClaimLogClient
    _gate: Gate
    _status_exchange: StatusExchange
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._handlers: dict[type[Request], _Handler] = {}
        self._calls: dict[str, _ReceivedCall] = {}
        self._status_exchange.readers.append(self._handle_calls)

    # -- asking -------------------------------------------------------------------------------------------------------

    @property
    def _has_log(self) -> bool:
        # An election that has not started yet may turn out to have a claim log.
        return self._claims.uses_log or (self._cluster.elects and not self._cluster.is_running)

    def is_here(self, name: str) -> bool:
        """Return True if this node answers the requests about a job. Only a leader answers for an unknown one."""
        job = self._loaded.jobs.get(name)
        if job is not None and (is_every_node(job) or not self._cluster.elects):
            return True
        if self._has_log:
            return self._claims.open_log is not None
        return job is not None and self._gate.check_leadership(job).verdict is Verdict.RUN

    def is_remote(self, name: str) -> bool:
        """Return True if a leader applies admission rules to the job, and this node does not lead."""
        return name in self._loaded.config.rules.by_job and self._has_log and not self.is_here(name)

    @property
    def is_connected(self) -> bool:
        """True if a request may reach another node: there is a transport, and the lease store answers."""
        return self._status_exchange.find_transport() is not None and not self._claims.has_lost_store

    def find_name(self) -> str | None:
        """Return the name of the leader, if that is another node."""
        return None if (leader := self._claims.other_leader) is None else leader[0]

    async def ask[T](self, request: Request, kind: type[T], *, outlasts_stop: bool = False) -> T:
        """Return the leader's answer. Raise ``OSError`` without one. The request may take effect even then."""
        key, answer = self._ids.token(6), None
        if not self.is_here(request.job):
            self.publish(key, request)
            try:
                answer = await self.wait(key, request.job, kind, outlasts_stop=outlasts_stop)
            finally:
                self.withdraw(key)
        return cast(T, await self._handlers[type(request)].answer(request)) if answer is None else answer

    def publish(self, key: str, request: Request) -> None:
        """Put a request into this node's status until ``withdraw``. The leader answers it only during ``wait``."""
        self._status_exchange.calls[key] = to_builtins(request)
        self._status_exchange.wake()

    def withdraw(self, key: str) -> None:
        """Take a request out of this node's status."""
        if self._status_exchange.calls.pop(key, None) is not None:
            self._status_exchange.wake()

    async def wait[T](self, key: str, job: str, kind: type[T], *, outlasts_stop: bool = False) -> T | None:
        """Return the answer to a published request, or None if this node has become the one to answer it.

        Raise ``OSError`` after a timeout. Unless ``outlasts_stop`` is set, also raise it when the daemon stops.
        """
        # The boot clock goes on while the machine is suspended, so an old answer is not used.
        deadline = self._clock.now().boot + ANSWER_TIMEOUT
        with self._status_exchange.ask(key):
            while self._clock.now().boot < deadline:
                if self._loaded.stopping and not outlasts_stop:
                    raise OSError("the daemon is stopping")
                if self.is_here(job):
                    return None
                answers = (each.answers[key] for each in self._status_exchange.list_statuses() if key in each.answers)
                if (answer := decode_as(kind, next(answers, None))) is not None:
                    return answer
                await self._clock.sleep(CHECK_INTERVAL)
        raise OSError(f"no leader has answered within {ANSWER_TIMEOUT:g} s")

    # -- answering ----------------------------------------------------------------------------------------------------

    def serve[R: Request](self, kind: type[R], answer: Callable[[R], Awaitable[object]], *, acts: bool) -> None:
        """Have ``answer`` handle the requests of one type.

        ``acts`` is set if they change something. Such a request is executed only once its sender is seen to be alive.
        """
        self._handlers[kind] = _Handler(answer, acts)

    def list_published[R: Request](self, kind: type[R]) -> Iterator[tuple[R, bool]]:
        """Yield the other nodes' requests of one type, each with a flag.

        The flag is True if the sender still awaits the answer, and this node first read the request in its current
        term.
        """
        fence = self._get_fence()
        for status in self._status_exchange.list_statuses():
            for key, data in status.calls.items():
                if (request := decode_as(kind, data)) is not None:
                    is_new = fence is not None and key in self._calls and self._calls[key].fence == fence
                    yield request, is_new and key in status.asks

    def _get_fence(self) -> int | None:
        log = self._claims.open_log
        return None if log is None else log.lease_fence

    def _handle_calls(self) -> None:
        """Forget the requests that no node awaits any more, and begin to answer the new ones."""
        received = self._status_exchange.list_received()
        fence = self._get_fence()
        calls = {}
        for sender in received:
            for key in sender.status.asks:
                if key in sender.status.calls:
                    calls[key] = sender
        self._calls = {key: self._calls.get(key) or _ReceivedCall(fence) for key in calls}
        self._status_exchange.answers = {
            key: answer for key, answer in self._status_exchange.answers.items() if key in calls
        }
        if fence is not None or not self._has_log:
            for key, sender in calls.items():
                self._begin_answer(key, sender)

    def _begin_answer(self, key: str, sender: ReceivedStatus) -> None:
        """Start the handler of a request, unless it has begun or another node answers it."""
        call = self._calls[key]
        for kind, handler in self._handlers.items():
            request = None if call.is_begun else decode_as(kind, sender.status.calls[key])
            if request is not None and (sender.is_alive or not handler.acts) and self.is_here(request.job):
                call.is_begun = True
                self._tasks.start_soon(self._answer, key, handler, request)

    async def _answer(self, key: str, handler: _Handler, request: Request) -> None:
        if not self.is_here(request.job):
            self._calls.pop(key, None)
            return
        try:
            with anyio.move_on_after(ANSWER_TIMEOUT):
                answer = await handler.answer(request)
                self._status_exchange.answers[key] = to_builtins(answer)
                self._status_exchange.wake()
        except OSError:
            self._calls.pop(key, None)  # The term has ended. The next leader answers.
        except Exception:  # noqa: BLE001 - an escaping error would stop the daemon
            self._log.exception("cluster: answering a request of another node failed")
