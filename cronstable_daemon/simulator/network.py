"""The simulated store and the network to it: latency, lost requests and answers, watches and lease expiry."""

from collections.abc import Callable, Iterable
from functools import partial

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.lease import Held, LeaseRecord, Seen, Won
from cronstable.testing.memory import MemoryLease
from cronstable_daemon.simulator.checker import Checker
from cronstable_daemon.simulator.engine import Fiber, StoreCall, StoreRefusal, StoreReply, round_up
from cronstable_daemon.simulator.faults import FaultType, Moment
from cronstable_daemon.simulator.node import Node
from cronstable_daemon.simulator.rng import TimedRng
from cronstable_daemon.simulator.world import World

READ_LAG: Seconds = 2.0
"""The time for which a new record can be invisible. The claim rules wait longer than this for a missing record."""
WRITES = frozenset({"acquire", "renew", "release", "append", "trim", "put_entry"})


class _Watcher(Struct):
    """A ``Timer`` that answers a watch request when the lease changes or the watch times out."""

    node: Node
    fiber: Fiber
    ticket: int
    answer: Callable[[], None]
    done: bool = False

    @property
    def number(self) -> int:
        return self.fiber.number

    @property
    def stale(self) -> bool:
        return self.done or self.fiber.over or self.fiber.ticket != self.ticket

    def __call__(self) -> None:
        if not self.stale:
            self.done = True
            self.answer()


class _Expiry(Struct):
    """A ``Timer`` that expires the lease unless it has been renewed or released."""

    lease: MemoryLease
    mark: str
    expire: Callable[[], None]
    number: int = 0

    @property
    def stale(self) -> bool:
        record = self.lease.record
        return record is None or record.mark != self.mark or self.lease.released

    def __call__(self) -> None:
        if not self.stale:
            self.expire()


class Network:
    """Carries the nodes' requests to the store and reports them to the checker. ``faults``: active store faults."""

    def __init__(self, world: World, checker: Checker) -> None:
        self.world = world
        self.checker = checker
        self.faults: list[FaultType] = []
        self.written_at: dict[int, float] = {}  # by record number
        self._engine = world.engine
        self._lease = world.lease
        self._rngs = {node: node.rng.fork("network") for node in world.nodes}
        self._watchers: list[_Watcher] = []
        self._version = 0  # counts the changes of the lease
        self._seen: dict[str, int] = {}  # the version that each node observed last

    def send(self, node: Node, fiber: Fiber, ticket: int, call: StoreCall) -> None:
        """Send a request to the store. The answer resumes ``fiber``, unless a fault loses it."""
        self.checker.check_request(
            node, call.operation, failing=self._is_unreachable(node), full=FaultType.FULL in self.faults
        )
        rng = self._rngs[node]
        before = self._draw_latency(rng)
        if FaultType.REFUSES in self.faults or FaultType.CUT_REFUSED in node.partitions:
            self._engine.call_later(before, partial(fiber.resume, ticket, StoreRefusal("injected: connection refused")))
            return
        if FaultType.HANGS in self.faults or FaultType.CUT_SILENT in node.partitions:
            return
        if FaultType.LATE in self.faults and rng.chance(0.3):
            before += rng.uniform(0.5, 20.0)
        self._engine.call_later(before, partial(self._arrive, fiber, ticket, call, node))
        if FaultType.REPEATED in self.faults and call.operation in WRITES and rng.chance(0.5):
            self._engine.call_later(before + rng.uniform(0.0, 10.0), partial(self._repeat, call, node))

    def _is_unreachable(self, node: Node) -> bool:
        return bool(node.partitions) or FaultType.REFUSES in self.faults or FaultType.HANGS in self.faults

    def _draw_latency(self, rng: TimedRng) -> Seconds:
        # The upper bits of one random number give the latency. The lower bits make 1% of the requests slow.
        drawn = rng.bits()
        seconds = 0.0005 + 0.0075 * ((drawn >> 11) / (1 << 53))
        if (drawn & 1023) < 10:
            seconds += rng.uniform(0.01, 0.4)
        if FaultType.SLOW in self.faults:
            seconds += rng.uniform(0.05, 4.0)
        return seconds

    def _arrive(self, fiber: Fiber, ticket: int, call: StoreCall, node: Node) -> None:
        if call.watch > 0 and self._seen.get(node.name) == self._version and not self._is_unreachable(node):
            self._start_watch(fiber, ticket, call, node)
            return
        answer = self._commit(call, node)
        if call.operation == "observe":
            self._seen[node.name] = self._version
        lost = FaultType.CUT_ANSWERS in node.partitions or (
            FaultType.LOSES_ANSWERS in self.faults and self._rngs[node].chance(0.4)
        )
        if not lost:
            self._engine.call_later(self._draw_latency(self._rngs[node]), partial(fiber.resume, ticket, answer))

    def _start_watch(self, fiber: Fiber, ticket: int, call: StoreCall, node: Node) -> None:
        def answer() -> None:
            reply = self._commit(call, node)
            self._seen[node.name] = self._version
            if not self._is_unreachable(node):
                self._engine.call_later(self._draw_latency(self._rngs[node]), partial(fiber.resume, ticket, reply))

        watcher = _Watcher(node, fiber, ticket, answer)
        self._watchers.append(watcher)
        self._engine.set_timer(call.watch, watcher)

    def _repeat(self, call: StoreCall, node: Node) -> None:
        """Deliver a request a second time, as a proxy might, and discard the answer."""
        self.world.log(node.name, f"{call.operation} arrives a second time")
        self._commit(call, node)

    def _commit(self, call: StoreCall, node: Node) -> object:
        if call.operation not in WRITES:
            return StoreReply(call.commit())
        writes = self._lease.writes
        before = self._lease.look()
        try:
            value = call.commit()
        except ConnectionError as error:
            return StoreRefusal(str(error))
        if isinstance(value, Won):
            value = Won(self.world.wall)
        elif call.operation == "acquire" and isinstance(value, Held):
            self.checker.check_acquisition(node, value.grant)
        record = self._lease.record
        if self._lease.writes != writes and self.world.flavour.expires_itself and record is not None:
            self._expire_after(record.ttl, record)
        if self._lease.writes != writes or self._lease.look() != before:
            self._notify_watchers()
        if call.operation == "append":
            self.world.on_moment(node, Moment.LANDED)
        return StoreReply(value)

    def is_watching(self, node: Node) -> bool:
        return any(watcher.node is node and not watcher.stale for watcher in self._watchers)

    def predict_seen_at(self, sent: float, leader: Node, others: Iterable[Node]) -> float:
        """Predict when a renewal sent at ``sent`` is answered and all ``others`` have seen it and watch again.

        The result is exact if no fault is active and the others are watching, because latencies depend only on time.
        """
        stored_at = round_up(sent + self._draw_latency(self._rngs[leader].with_clock(lambda: sent)))
        last = round_up(stored_at + self._draw_latency(self._rngs[leader].with_clock(lambda: stored_at)))
        return max((last, *(self._predict_next_watch(stored_at, other) for other in others)))

    def _predict_next_watch(self, stored_at: float, node: Node) -> float:
        at = stored_at
        # Use one generator throughout, as a real request does: two draws at the same instant must differ.
        rng = self._rngs[node].with_clock(lambda: at)
        at = round_up(at + rng.uniform(0.0, self.world.poll))
        for _ in ("the answer", "the next watch"):
            at = round_up(at + self._draw_latency(rng))
        return at

    def is_visible(self, number: int) -> bool:
        """Return whether a claim record can be read yet. A network file system may hide a new one for a while."""
        return FaultType.LAGS not in self.faults or self.written_at.get(number, -READ_LAG) <= self._engine.at - READ_LAG

    def _notify_watchers(self) -> None:
        self._version += 1
        watchers = self._watchers
        self._watchers = []
        for watcher in sorted(watchers, key=lambda watcher: watcher.node.index):
            # A polling node sees the change at its next poll. A watching node sees it at once.
            self._engine.call_later(self._rngs[watcher.node].uniform(0.0, self.world.poll), watcher)

    def _expire_after(self, seconds: Seconds, record: LeaseRecord) -> None:
        self._engine.set_timer(seconds, _Expiry(self._lease, record.mark, partial(self._expire, record)))

    def _expire(self, record: LeaseRecord) -> None:
        if FaultType.KEPT in self.faults:
            self._expire_after(0.5, record)
            return
        self.world.log("store", f"the lease of {record.holder.name} expires")
        self._lease.delete()
        self._notify_watchers()

    def delete_lease(self, reason: str) -> None:
        if isinstance(self._lease.look(), Seen):
            self.world.log("store", reason)
            self._lease.delete()
            if self._lease.holds_all:
                self.checker.record_log_deleted()
            self._notify_watchers()
