"""Each attempt has one owner, checked on three randomly interleaved nodes that share a store.

The model has no election, so only the records and the lock prevent a double start. It injects stalls, crashes, lost
answers and late writes.
"""

import os
from collections.abc import Generator
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from cronstable.model.policies import RetryPolicy
from cronstable.model.runs import Trigger
from cronstable_daemon.engine.retry.rules.decisions import (
    TAKEOVER_GRACE,
    JobFacts,
    Leave,
    Rearm,
    TakeOver,
    decide_at_startup,
    decide_in_scan,
)
from cronstable_daemon.engine.retry.rules.ownership import (
    LOCK_TTL,
    REQUEST_TIMEOUT,
    ChangeResult,
    LaunchVerdict,
    LockRequest,
    LockResult,
    ReadTail,
    StoreAnswer,
    StoreRequest,
    Tail,
    UnlockRequest,
    WriteRequest,
    WriteResult,
    close,
    hand_over,
    launch,
    launch_without_lock,
    take_over,
)
from cronstable_daemon.engine.retry.rules.records import (
    FailedRun,
    Handoff,
    Pending,
    PlannedAttempt,
    RetryRecord,
    Settled,
    SettleReason,
    list_open,
)

START = 1_800_000_000.0
LAST = 3
FACTS = JobFacts(exists=True, enabled=True, reboot=False, policy=RetryPolicy(LAST))
FAILED = FailedRun("run0", 1_799_999_940, 0, Trigger.SCHEDULE, "node-a", 1, START - 10, 0.0, "exit 1")
PLACE = PlannedAttempt(1, "run0", 1_799_999_940, "digest", START, START - 10, failed=FAILED)
OWN = Pending(PLACE, "node-a", "a1", START - 10)
LAUNCHED = Settled(SettleReason.LAUNCHED, "node-a", "a2", START, 1, "run0")
OVER = Settled(SettleReason.SUPERSEDED_BY_RUN, "node-b", "b2", START, 1, "run0")
HANDOFF = Handoff(PLACE, "node-a", "a3", START)
THEIRS = replace(OWN, host="node-b", token="b1", claimed_from="node-a")


def drive(move: Generator[StoreRequest, StoreAnswer, Any], *answers: StoreAnswer) -> tuple[list[StoreRequest], Any]:
    """Drive an operation with scripted answers. Return its requests and its result."""
    asked = [next(move)]
    for answer in answers:
        try:
            asked.append(move.send(answer))
        except StopIteration as end:
            return asked, end.value
    pytest.fail(f"the move still asks: {asked[-1]}")


TAKES: list[tuple[tuple[StoreAnswer, ...], bool, LaunchVerdict]] = [
    ((LockResult.YES, Tail((OWN,)), WriteResult.YES, None), True, LaunchVerdict.GO),
    ((LockResult.BUSY,), False, LaunchVerdict.BUSY),
    ((LockResult.UNKNOWN,), True, LaunchVerdict.LATER),
    ((LockResult.UNKNOWN, Tail((OWN,)), WriteResult.YES), False, LaunchVerdict.GO),
    ((LockResult.UNKNOWN, Tail((OWN, THEIRS))), False, LaunchVerdict.GONE),
    ((LockResult.YES, None, None), True, LaunchVerdict.LATER),
    ((LockResult.YES, None, None), False, LaunchVerdict.GO),
    ((LockResult.YES, Tail((OWN, THEIRS)), None), False, LaunchVerdict.GONE),
    ((LockResult.YES, Tail(()), None), False, LaunchVerdict.GONE),
    ((LockResult.YES, Tail((OWN,)), WriteResult.NOT_SENT, None), False, LaunchVerdict.LATER),
    ((LockResult.YES, Tail((OWN,)), WriteResult.UNKNOWN, None), True, LaunchVerdict.LATER),
    ((LockResult.YES, Tail((OWN,)), WriteResult.UNKNOWN, None), False, LaunchVerdict.GO),
]


@pytest.mark.parametrize(("answers", "fail_closed", "expected"), TAKES)
def test_launch_requires_stored_ownership(
    answers: tuple[StoreAnswer, ...], fail_closed: bool, expected: LaunchVerdict
) -> None:
    asked, taken = drive(launch(OWN, LAUNCHED, tries=(), is_stored=True, fail_closed=fail_closed), *answers)
    assert taken is expected
    assert (UnlockRequest() in asked) == (answers[0] is LockResult.YES)


def test_unconfirmed_attempt_is_owned_unless_another_node_wrote_later() -> None:
    def taken(*records: RetryRecord) -> LaunchVerdict:
        move = launch(OWN, LAUNCHED, tries=(), is_stored=False, fail_closed=False)
        answers = (LockResult.YES, Tail(records), WriteResult.YES, None)
        ours = THEIRS not in records
        found = drive(move, *(answers if ours else (*answers[:2], None)))[1]
        assert isinstance(found, LaunchVerdict)
        return found

    assert taken() is LaunchVerdict.GO
    assert taken(OWN) is LaunchVerdict.GO
    assert taken(OWN, THEIRS) is LaunchVerdict.GONE


@pytest.mark.parametrize(
    ("written", "fail_closed", "expected"),
    [
        (WriteResult.YES, True, LaunchVerdict.GO),
        (WriteResult.UNKNOWN, True, LaunchVerdict.LATER),
        (WriteResult.UNKNOWN, False, LaunchVerdict.GO),
    ],
)
def test_unshared_store_needs_no_lock(written: WriteResult, fail_closed: bool, expected: LaunchVerdict) -> None:
    asked, taken = drive(launch_without_lock(LAUNCHED, fail_closed=fail_closed), written)
    assert (asked, taken) == ([WriteRequest(LAUNCHED, locked=False)], expected)


def change(move: Any, *records: RetryRecord) -> tuple[list[RetryRecord], ChangeResult]:
    """Run an operation against a store with ``records``. Return what it appends, and its result."""
    asked, result = drive(move, LockResult.YES, Tail(records), *[WriteResult.YES] * 3)
    return [ask.record for ask in asked if isinstance(ask, WriteRequest)], result


def test_takeover_requires_an_unchanged_sequence() -> None:
    assert change(take_over(OWN, THEIRS, ()), OWN) == ([THEIRS], ChangeResult.DONE)
    assert change(take_over(OWN, THEIRS, ()), OWN, LAUNCHED) == ([], ChangeResult.GONE)
    assert change(take_over(HANDOFF, THEIRS, (HANDOFF,))) == ([THEIRS], ChangeResult.DONE)
    assert change(take_over(HANDOFF, THEIRS, (HANDOFF,)), LAUNCHED) == ([], ChangeResult.GONE)
    assert drive(take_over(OWN, THEIRS, ()), LockResult.YES, None, None)[1] is ChangeResult.UNKNOWN
    assert drive(take_over(OWN, THEIRS, ()), LockResult.BUSY)[1] is ChangeResult.BUSY
    assert drive(take_over(OWN, THEIRS, ()), LockResult.UNKNOWN)[1] is ChangeResult.UNKNOWN


def test_late_write_does_not_revive_a_launched_attempt() -> None:
    assert change(take_over(OWN, THEIRS, ()), LAUNCHED, OWN) == ([], ChangeResult.GONE)
    move = launch(OWN, replace(LAUNCHED, token="a9"), tries=(), is_stored=False, fail_closed=False)
    assert drive(move, LockResult.YES, Tail((LAUNCHED, OWN)), None)[1] is LaunchVerdict.GONE
    again = replace(OWN, token="a8", revoked_tokens=("a2",))
    assert change(take_over(again, THEIRS, ()), OWN, LAUNCHED, again)[1] is ChangeResult.DONE
    assert change(take_over(OWN, THEIRS, ()), replace(LAUNCHED, first_run_id="another"), OWN)[1] is ChangeResult.DONE


def test_only_the_owner_can_hand_over() -> None:
    assert change(hand_over(OWN, HANDOFF, (), is_stored=True), OWN) == ([HANDOFF], ChangeResult.DONE)
    assert change(hand_over(OWN, HANDOFF, (), is_stored=False)) == ([HANDOFF], ChangeResult.DONE)
    assert change(hand_over(OWN, HANDOFF, (), is_stored=True), OWN, THEIRS) == ([], ChangeResult.GONE)
    assert change(hand_over(OWN, HANDOFF, (), is_stored=False), THEIRS) == ([], ChangeResult.GONE)
    assert drive(hand_over(OWN, HANDOFF, (), is_stored=True), LockResult.UNKNOWN)[1] is ChangeResult.UNKNOWN


def test_an_attempt_is_closed_once() -> None:
    assert change(close(PLACE, OVER, (), ()), OWN, THEIRS) == ([OVER], ChangeResult.DONE)
    assert change(close(PLACE, OVER, (), ()), OWN, LAUNCHED) == ([], ChangeResult.GONE)
    assert change(close(PLACE, OVER, (), ()), OVER, OWN) == ([], ChangeResult.GONE)


# -- the model --------------------------------------------------------------------------------------------------------


@dataclass
class Store:
    """A stream and a lock. ``in_transit`` holds the writes in transit, each with its latest arrival time."""

    now: float = START
    records: list[RetryRecord] = field(default_factory=list)
    in_transit: list[tuple[float, RetryRecord]] = field(default_factory=list)
    owner: object = None
    until: float = 0.0

    def advance(self, seconds: float) -> None:
        self.now += seconds
        for one in [one for one in self.in_transit if one[0] <= self.now]:
            self.land(one)

    def land(self, one: tuple[float, RetryRecord]) -> None:
        self.in_transit.remove(one)
        self.records.append(one[1])


@dataclass
class World:
    fail_closed: bool
    loses_answers: bool = False
    store: Store = field(default_factory=Store)
    launches: list[tuple[int, str]] = field(default_factory=list)
    lost: bool = False
    """True if a node died after taking an attempt and before recording the next, which loses the sequence."""
    serial: int = 0

    def token(self) -> str:
        self.serial += 1
        return f"t{self.serial}"


@dataclass
class Node:
    """One daemon, with its memory and its current operation."""

    world: World
    name: str
    choose: Any
    own: Pending | None = None
    due: float = 0.0
    is_stored: bool = True
    tries: tuple[Settled, ...] = ()
    unsure: Pending | None = None
    doing: Generator[None] | None = None
    taken: bool = False

    def step(self) -> None:
        """Advance by one store request."""
        if self.doing is None:
            self.doing = self._next()
        try:
            next(self.doing)
        except StopIteration:
            self.doing = None

    def crash(self) -> None:
        """Lose all memory. Writes in transit can still arrive."""
        self.world.lost |= self.taken
        self.own, self.tries, self.unsure, self.doing, self.taken = None, (), None, None, False
        self.doing = self._boot()

    def _drive(self, move: Generator[StoreRequest, StoreAnswer, Any]) -> Generator[None, None, Any]:
        store, me = self.world.store, object()
        answer: StoreAnswer = None
        until = 0.0
        try:
            ask = next(move)
            while True:
                sent = store.now
                match ask:
                    case LockRequest():
                        free = store.owner is None or store.now >= store.until
                        if free:
                            store.owner, store.until = me, store.now + LOCK_TTL
                        yield
                        until, answer = sent + LOCK_TTL, LockResult.YES if free else LockResult.BUSY
                        if self.world.loses_answers and self.choose(5) == 0:
                            answer = LockResult.UNKNOWN
                    case ReadTail():
                        answer = Tail(tuple(store.records))
                        yield
                        if self.world.loses_answers and self.choose(5) == 0:
                            answer = None
                    case WriteRequest(record, locked):
                        if locked and store.now + REQUEST_TIMEOUT > until:
                            answer = WriteResult.NOT_SENT
                        else:
                            answer = yield from self._write(record)
                    case UnlockRequest():
                        if store.owner is me:
                            store.owner = None
                        answer = None
                        yield
                ask = move.send(answer)
        except StopIteration as end:
            return end.value

    def _write(self, record: RetryRecord) -> Generator[None, None, WriteResult]:
        """Write a record. A write that times out can take effect much later."""
        store = self.world.store
        hangs = self.world.loses_answers and self.choose(5) == 0
        until = store.now + REQUEST_TIMEOUT
        one = (until + (60 if hangs else 0), record)
        store.in_transit.append(one)
        while one in store.in_transit and store.now < until:
            yield
            if not hangs and self.choose(2) and one in store.in_transit:
                store.land(one)
        lost = self.world.loses_answers and self.choose(4) == 0
        return WriteResult.UNKNOWN if lost or one in store.in_transit else WriteResult.YES

    def _boot(self) -> Generator[None]:
        store = self.world.store
        found = list_open(store.records)
        yield
        for record in found:
            if isinstance(record, Pending) and record.host == self.name:
                action = decide_at_startup(record, FACTS, boot_id=None, now=store.now)
                assert isinstance(action, Rearm)
                self.own, self.is_stored, self.due = record, True, store.now + action.delay

    def _next(self) -> Generator[None]:
        if self.own is None:
            yield from self._scan()
        elif self.world.store.now >= self.due:
            yield from (self._give(self.own) if self.choose(6) == 0 else self._take(self.own))
        else:
            yield

    def _take(self, own: Pending) -> Generator[None]:
        world, store = self.world, self.world.store
        launched = Settled(SettleReason.LAUNCHED, self.name, world.token(), store.now, own.planned.attempt, "run0")
        self.taken = True
        taken = yield from self._drive(
            launch(own, launched, tries=self.tries, is_stored=self.is_stored, fail_closed=world.fail_closed)
        )
        self.tries = (*self.tries, launched)
        match taken:
            case LaunchVerdict.GO if self.choose(6) == 0:
                # The launch is blocked, so the attempt is recorded as pending again.
                again = replace(
                    own, token=world.token(), revoked_tokens=(*own.revoked_tokens, *(one.token for one in self.tries))
                )
                self.own, self.tries, self.due = again, (), store.now + 1
                self.is_stored = (yield from self._write(again)) is WriteResult.YES
                self.taken = False
            case LaunchVerdict.GO:
                yield
                world.launches.append((own.planned.attempt, self.name))
                yield from self._fail(own)
            case LaunchVerdict.GONE:
                self.own, self.tries = None, ()
            case LaunchVerdict.LATER | LaunchVerdict.BUSY:
                # Only this process can recognise its unconfirmed write.
                self.due = store.now + 1
        self.taken = self.taken and self.own is not None and bool(self.tries)

    def _fail(self, own: Pending) -> Generator[None]:
        """Fail the attempt and schedule the next one."""
        world, store = self.world, self.world.store
        yield
        self.own, self.tries = None, ()
        if own.planned.attempt < LAST:
            planned = replace(
                own.planned, attempt=own.planned.attempt + 1, not_before=store.now + 5, armed_at=store.now
            )
            armed = Pending(planned, self.name, world.token(), store.now)
            self.own, self.due = armed, planned.not_before
            self.is_stored = (yield from self._write(armed)) is WriteResult.YES
        self.taken = False

    def _scan(self) -> Generator[None]:
        world, store = self.world, self.world.store
        seen = next(iter(list_open(store.records)), None)
        yield
        if seen is None:
            return
        found = decide_in_scan(seen, FACTS, grace=None if seen == self.unsure else TAKEOVER_GRACE, now=store.now)
        if not isinstance(found, TakeOver):
            assert isinstance(found, Leave)
            return
        record = Pending(found.planned, self.name, world.token(), store.now, claimed_from=found.claimed_from)
        match (yield from self._drive(take_over(seen, record, ()))):
            case ChangeResult.DONE:
                self.own, self.is_stored, self.due, self.tries = record, True, store.now, ()
            case ChangeResult.UNKNOWN:
                self.unsure = record

    def _give(self, own: Pending) -> Generator[None]:
        world, store = self.world, self.world.store
        handoff = Handoff(own.planned, self.name, world.token(), store.now)
        yield from self._drive(hand_over(own, handoff, self.tries, is_stored=self.is_stored))
        self.own, self.tries, self.taken = None, (), False


def attempts(world: World) -> list[int]:
    return [attempt for attempt, _ in world.launches]


def model(chance: Random, world: World) -> list[Node]:
    """Run three nodes in random order, with stalls and crashes at any step."""
    nodes = [Node(world, f"node-{envelope}", chance.randrange) for envelope in "abc"]
    armed = Pending(PLACE, "node-a", world.token(), START - 10)
    nodes[0].own, nodes[0].due = armed, PLACE.not_before
    world.store.records.append(armed)
    world.store.advance(chance.choice((0.0, TAKEOVER_GRACE)))
    for _ in range(120):
        match chance.randrange(12):
            case 0 if chance.randrange(4) == 0:
                nodes[chance.randrange(3)].crash()
            case 0 | 1 | 2:
                world.store.advance(chance.choice((1.0, 5.0, 10.0, 21.0, 31.0)))
            case _:
                # Nodes advance unevenly, so that one can stall in the middle of an operation.
                node = nodes[chance.randrange(3)]
                for _ in range(chance.choice((1, 1, 2, 6))):
                    node.step()
        assert len(set(attempts(world))) == len(world.launches), world.launches
    return nodes


RUNS = 200 * int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "2"))


@pytest.mark.slow
@pytest.mark.parametrize("fail_closed", [True, False])
def test_no_attempt_is_launched_twice_and_none_is_lost_while_a_node_lives(fail_closed: bool) -> None:
    whole = 0
    for seed in range(RUNS):
        chance = Random(seed)
        world = World(fail_closed)
        nodes = model(chance, world)
        survivor = nodes[chance.randrange(3)]
        for node in nodes:
            if node is not survivor:
                world.lost |= node.taken
        for _ in range(250):
            survivor.step()
            world.store.advance(1.0)
        done = attempts(world)
        assert len(set(done)) == len(done), seed
        # Nothing is pending at the end, and all attempts ran unless a crash lost one.
        assert not list_open(world.store.records), seed
        assert world.lost or sorted(done) == [1, 2, 3], seed
        whole += not world.lost
    assert whole > RUNS / 5


@pytest.mark.slow
def test_lost_answers_never_double_an_attempt_when_fail_closed() -> None:
    for seed in range(RUNS):
        world = World(fail_closed=True, loses_answers=True)
        model(Random(seed), world)
        assert len(set(attempts(world))) == len(world.launches), seed
