"""A simulated process's requests to the claim log."""

from collections.abc import Callable, Sequence

from cronstable.model.clock import Seconds
from cronstable.model.lease import Appended, Fenced, Full, HeldTerm, Span, Taken, Unknown, Won
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.types import TermPhase
from cronstable_daemon.simulator.engine import StoreCall, StoreReply, ask, perform
from cronstable_daemon.simulator.faults import FaultType, Moment
from cronstable_daemon.simulator.lease import SimLease
from cronstable_daemon.simulator.network import Network
from cronstable_daemon.simulator.node import DaemonProcess


class SimClaimLog:
    """Implements ``Claims``, like ``FencedClaimLog``. A read that gets no answer in time returns None."""

    def __init__(self, process: DaemonProcess, network: Network, lease: SimLease, session: Session) -> None:
        self._process = process
        self._network = network
        self._lease = lease
        self._session = session
        self.ttl = lease.state.timing.ttl
        self.worst_handover = network.world.flavour.worst_handover

    @property
    def term(self) -> HeldTerm | None:
        return self._lease.term

    async def append(self, number: int, record: bytes) -> Appended:
        session = self._session
        if session.closing:
            return await self._append(number, record)
        opening = session.state.term is not None and session.state.term.phase is TermPhase.OPENING
        self._network.world.on_moment(self._process.node, Moment.OPENING if opening else Moment.CLAIMING)
        appended = await self._append(number, record)
        pending = session.state.pending_append
        if isinstance(appended, Won) and pending is not None and pending.data == record:
            self._network.checker.record_append_answered(pending.record)
        return appended

    async def _append(self, number: int, record: bytes) -> Appended:
        await perform(self._lease.lock.acquire())
        grant, store = self._lease.grant, self._lease.store
        if grant is None:
            self._lease.lock.release()
            return Fenced()
        network, world = self._network, self._network.world

        def commit() -> object:
            if FaultType.FULL in network.faults:
                return Full(world.wall)
            answer = store.commit_append(grant, number, record)
            if isinstance(answer, Won):
                network.written_at[number] = world.engine.at
                network.checker.check_record(self._process.node, number, record)
            return answer

        try:
            answer = await self._send("append", commit)
        finally:
            self._lease.lock.release()
        assert isinstance(answer, Won | Taken | Fenced | Full | None)
        return Unknown() if answer is None else answer

    async def read(self, number: int) -> tuple[bytes | None] | None:
        lease, is_visible = self._lease.store.lease, self._network.is_visible
        answer = await self._send("read", lambda: (lease.records.get(number) if is_visible(number) else None,))
        return answer if isinstance(answer, tuple) else None

    async def span(self) -> Span | None:
        lease, network = self._lease.store.lease, self._network

        def read_span() -> Span:
            numbers = [number for number in lease.records if network.is_visible(number)]
            last = max(numbers, default=max(0, lease.low - 1))
            return Span(min(numbers, default=lease.low), last, network.world.wall)

        answer = await self._send("span", read_span)
        return answer if isinstance(answer, Span) else None

    async def trim(self, first: int) -> None:
        await perform(self._lease.lock.acquire())
        grant, store = self._lease.grant, self._lease.store
        try:
            if grant is not None:
                await self._send("trim", lambda: store.commit_trim(grant, first))
        finally:
            self._lease.lock.release()

    async def put_entry(self, entry: bytes) -> None:
        store = self._lease.store

        def commit() -> None:
            store.lease.entries.pop(id(store), None)
            if entry:
                store.lease.entries[id(store)] = entry

        await self._send("put_entry", commit)

    async def entries(self) -> tuple[bytes, ...] | None:
        lease = self._lease.store.lease
        answer = await self._send("entries", lambda: tuple(lease.entries.values()))
        return answer if isinstance(answer, tuple) else None

    def give_back(self, run_ids: Sequence[str]) -> None:
        self._lease.given_back = tuple(run_ids)

    async def stand_down(self, seconds: Seconds) -> None:
        self._network.checker.record_stand_down(seconds)
        await perform(self._lease.stand_down(seconds))

    async def _send(self, operation: str, commit: Callable[[], object]) -> object:
        by = self._process.now().boot + self._lease.state.timing.op_timeout
        answer = await perform(ask(StoreCall(operation, commit, by)))
        return answer.value if isinstance(answer, StoreReply) else None
