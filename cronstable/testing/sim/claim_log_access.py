"""A simulated process's requests to the claim log, and its handover notes about unfinished runs."""

from __future__ import annotations

from collections.abc import Callable

from cronstable.claims.rules.session import Session
from cronstable.model.lease import Fenced, Full, Span, Taken, Unknown, Won
from cronstable.testing.sim.engine import Reply, Steps, StoreCall, pause
from cronstable.testing.sim.faults import FaultType
from cronstable.testing.sim.lease import SimLease
from cronstable.testing.sim.network import Network
from cronstable.testing.sim.node import Process
from cronstable.testing.sim.runs import SimScheduler


class SimClaimLog:
    """The counterpart of ``FencedClaimLog``. A read that gets no answer in time returns None."""

    def __init__(self, process: Process, network: Network, lease: SimLease) -> None:
        self._process = process
        self._network = network
        self._lease = lease

    def append(self, number: int, record: bytes) -> Steps[Won | Taken | Fenced | Full | Unknown]:
        yield from self._lease.lock.acquire()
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
            answer = yield from self._send("append", commit)
        finally:
            self._lease.lock.release()
        assert isinstance(answer, Won | Taken | Fenced | Full | None)
        return Unknown() if answer is None else answer

    def read(self, number: int) -> Steps[tuple[bytes | None] | None]:
        lease, is_visible = self._lease.store.lease, self._network.is_visible
        answer = yield from self._send("read", lambda: (lease.records.get(number) if is_visible(number) else None,))
        return answer if isinstance(answer, tuple) else None

    def span(self) -> Steps[Span | None]:
        lease, network = self._lease.store.lease, self._network

        def read_span() -> Span:
            numbers = [number for number in lease.records if network.is_visible(number)]
            last = max(numbers, default=max(0, lease.low - 1))
            return Span(min(numbers, default=lease.low), last, network.world.wall)

        answer = yield from self._send("span", read_span)
        return answer if isinstance(answer, Span) else None

    def trim(self, first: int) -> Steps[None]:
        yield from self._lease.lock.acquire()
        grant, store = self._lease.grant, self._lease.store
        try:
            if grant is not None:
                yield from self._send("trim", lambda: store.commit_trim(grant, first))
        finally:
            self._lease.lock.release()

    def put_entry(self, entry: bytes) -> Steps[None]:
        store = self._lease.store

        def commit() -> None:
            store.lease.entries.pop(id(store), None)
            if entry:
                store.lease.entries[id(store)] = entry

        yield from self._send("put_entry", commit)

    def entries(self) -> Steps[tuple[bytes, ...] | None]:
        lease = self._lease.store.lease
        answer = yield from self._send("entries", lambda: tuple(lease.entries.values()))
        return answer if isinstance(answer, tuple) else None

    def _send(self, operation: str, commit: Callable[[], object]) -> Steps[object]:
        by = self._process.now().boot + self._lease.state.timing.op_timeout
        answer = yield StoreCall(operation, commit, by)
        return answer.value if isinstance(answer, Reply) else None


class SimHandoverNotes:
    """The counterpart of ``HandoverNotes``: publishes this node's unfinished runs and reads those of the others."""

    def __init__(self, process: Process, log: SimClaimLog, session: Session, runs: SimScheduler) -> None:
        self._process = process
        self._log = log
        self._session = session
        self._runs = runs
        self._handover = session.handover
        self._rng = process.rng.fork("handover")

    def poll(self, interval: float) -> Steps[bool]:
        """Read the other nodes' entries if a poll is due. Return False if a read leaves them unknown."""
        boot = self._process.now().boot
        if not self._handover.is_read_due(boot, interval):
            return True
        entries = yield from self._log.entries()
        if entries is not None:
            to_end = self._handover.record_notes(entries, boot, self._process.now().boot)
            if to_end is not None:
                yield from self._log.put_entry(self._handover.encode_note(self._rng.token(8), {}, to_end))
        return self._handover.has_read_notes

    def publish(self) -> Steps[None]:
        note = self._session.encode_note(self._rng.token(8), self._runs.active, self._process.now().boot)
        yield from self._log.put_entry(note)

    def drain(self) -> Steps[None]:
        while True:
            yield from pause(self._process.node, self._handover.refresh_interval)
            yield from self._refresh()

    def refresh_if_due(self) -> Steps[None]:
        if self._session.begin_refresh_if_due(self._runs.active, self._process.now().boot):
            yield from self._refresh()

    def _refresh(self) -> Steps[None]:
        entries = yield from self._log.entries()
        if entries is not None:
            running = self._runs.active
            for job, run in self._handover.find_cancelled_runs(entries, running, self._process.now().boot):
                self._runs.cancel(job.name, run)
            self._session.runs.count_announcement()
            yield from self.publish()
