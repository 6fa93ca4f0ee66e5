"""Slots: acquiring, waiting, renewing, and mutual exclusion."""

from collections.abc import Generator
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

import pytest

from cronstable.election.rules.lease_state import ObservedRecord
from cronstable.model.clock import Instant
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Observation, Seen, Unreadable, Vacant
from cronstable_daemon.engine.state.rules.slots import (
    Acquired,
    AcquireSlot,
    Adopt,
    HolderUnknown,
    ObserveSlot,
    Occupied,
    Regained,
    RequestCancel,
    SleepRequest,
    Slot,
    SlotAnswer,
    SlotLost,
    SlotRequest,
    SlotUnknown,
    WhenOccupied,
    acquire_slot,
    add_run,
    apply_renewal,
    encode_cancel,
    find_canceller,
    remove_run,
)

TTL = 30.0
WALL = 1_800_000_000.0
FORBID, REPLACE = WhenOccupied.GIVE_UP, WhenOccupied.CANCEL_HOLDER
ME, OTHER = Holder("node-a", "ta"), Holder("node-b", "tb")
MINE = Grant(ME, 7, "n1", TTL)


def at(boot: float) -> Instant:
    return Instant(WALL + boot, boot)


def record(expires: float | None = TTL, nonce: str = "x1", fence: int = 3) -> LeaseRecord:
    return LeaseRecord(OTHER, fence, nonce, TTL, None if expires is None else WALL + expires, mark=nonce)


class ScriptedStore:
    """A store whose answers depend on the time. Only sleep requests advance the clock.

    ``list_version`` gives the version of the holder's run list at a time.
    """

    def __init__(self, *answers: tuple[float, Observation | None], wrote: frozenset[str] = frozenset()) -> None:
        self.answers = answers
        self.asked: list[SlotRequest] = []
        self.boot = 0.0
        self.wrote = wrote
        self.list_version = lambda boot: None

    def enter(self, policy: WhenOccupied, observed: ObservedRecord | None = None) -> Any:
        move = acquire_slot(policy, TTL, observed, self.wrote, at(0))
        ask = next(move)
        while True:
            self.asked.append(ask)
            observation = None
            match ask:
                case SleepRequest(seconds):
                    self.boot += seconds
                case AcquireSlot(over):
                    observation = self._now(over)
                case ObserveSlot():
                    observation = Vacant(3) if isinstance(self._now(None), Held) else self._now(None)
                case Adopt(grant):
                    observation = Held(grant)
                case RequestCancel():
                    pass
            try:
                ask = move.send(SlotAnswer(observation, self.boot, at(self.boot), self.list_version(self.boot)))
            except StopIteration as end:
                entry, self.observed = end.value
                return entry

    def _now(self, over: Seen | None) -> Observation | None:
        found = [observation for since, observation in self.answers if since <= self.boot][-1]
        return Held(replace(MINE, fence=over.record.fence + 1)) if over is not None and found == over else found


def test_free_slot_is_taken_for_its_ttl_from_the_request() -> None:
    assert ScriptedStore((0, Held(MINE))).enter(FORBID) == Acquired(MINE, TTL)


@pytest.mark.parametrize("expires", [None, TTL, -5])
@pytest.mark.parametrize(
    ("later", "versions"),
    [
        pytest.param(Seen(record(nonce="x2")), (None, None), id="a renewal"),
        pytest.param(Vacant(3, ("run-1",)), (None, None), id="a release that names a run"),
        pytest.param(None, ("v1", "v2"), id="a new version of the run list"),
        pytest.param(None, (None, "v1"), id="a new run list"),
    ],
)
def test_forbid_gives_up_at_the_first_sign_of_life(expires, later, versions) -> None:
    first = Seen(record(expires))
    store = ScriptedStore((0, first), (2, later or first))
    store.list_version = lambda boot: versions[boot >= 2]
    assert store.enter(FORBID) == Occupied("node-b")
    assert store.boot == 2


def test_forbid_takes_a_slot_that_becomes_vacant_without_the_name_of_a_run() -> None:
    store = ScriptedStore((0, Seen(record(None))), (7, Held(MINE)))
    assert store.enter(FORBID) == Acquired(MINE, 7 + TTL)


def test_a_holder_gets_a_whole_ttl_after_an_outage() -> None:
    store = ScriptedStore((0, Seen(record(None))), (5, None), (45, Seen(record(None))))
    assert isinstance(store.enter(FORBID), Acquired)
    assert store.boot == 45 + TTL


def test_a_holder_is_unknown_if_the_store_stays_away() -> None:
    store = ScriptedStore((0, Seen(record(None))), (5, None))
    assert store.enter(FORBID) == HolderUnknown("node-b")
    assert store.boot == 5 + 2 * TTL


@pytest.mark.parametrize("policy", WhenOccupied)
def test_a_dead_holder_with_a_longer_ttl_is_waited_out(policy: WhenOccupied) -> None:
    store = ScriptedStore((0, Seen(replace(record(None), ttl=4 * TTL))))
    assert isinstance(store.enter(policy), Acquired)
    assert store.boot == 4 * TTL


@pytest.mark.parametrize("versions", [(None, None), ("v1", "v1"), ("v1", None)])
@pytest.mark.parametrize("expires", [None, TTL - 5, -5])
def test_forbid_takes_over_a_record_that_stays_unchanged(expires, versions) -> None:
    store = ScriptedStore((0, Seen(record(expires))))
    store.list_version = lambda boot: versions[boot >= 2]
    entered = store.enter(FORBID)
    assert isinstance(entered, Acquired)
    assert entered.grant.fence == 4
    assert TTL <= store.boot <= TTL + 1


def test_earlier_observation_counts_towards_takeover() -> None:
    dead = record(expires=-100)
    store = ScriptedStore((0, Seen(dead)))
    assert isinstance(store.enter(FORBID, ObservedRecord(dead, -60.0)), Acquired)
    assert store.boot == 0


def test_replace_cancels_the_current_fence_and_then_acquires() -> None:
    store = ScriptedStore((0, Seen(record())), (10, Seen(record(nonce="x2", expires=40))), (12, Held(MINE)))
    assert store.enter(REPLACE) == Acquired(MINE, 12 + TTL)
    assert [ask for ask in store.asked if isinstance(ask, RequestCancel)] == [RequestCancel(3)]


def test_replace_cancels_again_for_a_new_holder() -> None:
    store = ScriptedStore((0, Seen(record())), (10, Seen(record(fence=4, nonce="y1", expires=40))), (12, Held(MINE)))
    assert isinstance(store.enter(REPLACE), Acquired)
    assert [ask for ask in store.asked if isinstance(ask, RequestCancel)] == [RequestCancel(3), RequestCancel(4)]


def test_replace_gives_up_after_twice_the_ttl() -> None:
    answers = [(float(n), Seen(record(nonce=f"x{n}", expires=n + TTL))) for n in range(0, 200, 10)]
    store = ScriptedStore(*answers)
    assert store.enter(REPLACE) == Occupied("node-b")
    assert 2 * TTL <= store.boot <= 2 * TTL + 1


@pytest.mark.parametrize("policy", [FORBID, REPLACE])
@pytest.mark.parametrize("observation", [None, Unreadable("torn")])
def test_unavailable_store_neither_grants_nor_denies(policy: WhenOccupied, observation: Observation | None) -> None:
    assert ScriptedStore((0, observation)).enter(policy) == SlotUnknown()


def test_survivor_waits_for_its_old_slot_without_cancelling() -> None:
    store = ScriptedStore((0, Seen(record())))
    entered = store.enter(WhenOccupied.WAIT)
    assert isinstance(entered, Acquired)
    assert TTL <= store.boot <= TTL + 2
    assert not any(isinstance(ask, RequestCancel) for ask in store.asked)


def test_just_released_slot_is_tried_again() -> None:
    store = ScriptedStore((0, Vacant(3)), (1, Held(MINE)))
    assert isinstance(store.enter(FORBID), Acquired)
    assert store.boot == 1


def test_lost_answer_is_recovered_by_nonce_only() -> None:
    own = LeaseRecord(ME, 7, "n1", TTL, WALL + TTL)
    assert ScriptedStore((0, Seen(own)), wrote=frozenset({"n1"})).enter(FORBID) == Acquired(
        Grant(ME, 7, "n1", TTL, WALL + TTL), TTL
    )
    of_an_earlier_daemon = ScriptedStore((0, Seen(own)))
    assert of_an_earlier_daemon.enter(FORBID).dead == ME
    assert of_an_earlier_daemon.boot >= TTL


# -- holding


def test_slot_is_released_with_the_last_local_run() -> None:
    slot = add_run(Slot(), Acquired(MINE, 30.0))
    slot = add_run(slot, None)
    slot, released = remove_run(slot)
    assert (slot.refs, released) == (1, None)
    assert remove_run(slot) == (Slot(), MINE)


def test_a_renewal_counts_from_before_it_was_sent() -> None:
    renewed, result = apply_renewal(Slot(1, MINE, 30.0), Held(replace(MINE, nonce="n2")), TTL, 10.0, 12.0)
    assert (renewed.until, result) == (40.0, None)


def test_lost_slot_is_reported_once_and_runs_continue() -> None:
    slot, result = apply_renewal(Slot(1, MINE, 30.0), Seen(record()), TTL, 10.0, 10.0)
    assert result == SlotLost("node-b")
    assert (slot.refs, slot.grant, slot.lost, slot.holder) == (1, None, True, "node-b")
    assert remove_run(slot)[1] is None


def test_unanswered_renewal_loses_the_slot_after_the_ttl_and_can_recover() -> None:
    slot = Slot(1, MINE, 30.0)
    for boot in (10.0, 20.0, 29.9):
        slot, result = apply_renewal(slot, None, TTL, boot, boot)
        assert result is None
    slot, result = apply_renewal(slot, None, TTL, 30.0, 30.0)
    assert result == SlotLost(None)
    slot, result = apply_renewal(slot, None, TTL, 40.0, 40.0)
    assert result is None
    slot, result = apply_renewal(slot, Held(MINE), TTL, 50.0, 50.0)
    assert (result, slot.lost, slot.until) == (Regained(), False, 80.0)


def test_a_vanished_slot_is_lost() -> None:
    assert apply_renewal(Slot(1, MINE, 30.0), Vacant(9), TTL, 10.0, 10.0)[1] == SlotLost(None)


def test_only_the_holder_of_the_named_fence_is_asked_to_end() -> None:
    wanted = encode_cancel(3, "node-a", WALL)
    assert find_canceller(wanted, 3) == "node-a"
    assert find_canceller(wanted, 4) is None
    assert find_canceller(None, 3) is None
    assert find_canceller({"kind": "other", "fence": 3}, 3) is None


# -- the model


@dataclass
class Lease:
    """A linearisable lease, as in a state store."""

    stored: LeaseRecord | None = None
    fence: int = 0
    writes: int = 0
    answers: int = 0

    def try_for(self, me: Holder, nonce: str, over: Seen | None, wall: float) -> Observation:
        if self.stored is not None and (over is None or over.record.mark != self.stored.mark):
            return Seen(self.stored)
        if self.stored is None and over is not None:
            return Vacant(self.fence)
        self.fence += 1
        return self._hold(Grant(me, self.fence, nonce, TTL), wall)

    def renew(self, grant: Grant, nonce: str, wall: float) -> Observation:
        if self.stored is None:
            return Vacant(self.fence)
        return self._hold(replace(grant, nonce=nonce), wall) if grant.owns(self.stored) else Seen(self.stored)

    def release(self, grant: Grant) -> None:
        if self.stored is not None and grant.owns(self.stored):
            self.stored = None

    def _hold(self, grant: Grant, wall: float) -> Held:
        self.writes += 1
        self.stored = LeaseRecord(grant.holder, grant.fence, grant.nonce, TTL, wall + TTL, f"m{self.writes}")
        return Held(grant)


@dataclass
class Node:
    """One daemon; its clocks are off by ``skew`` (wall) from those of the others."""

    name: str
    lease: Lease
    chance: Random
    skew: float
    boot: float = 0.0
    slot: Slot = field(default_factory=Slot)
    observed: ObservedRecord | None = None
    wrote: set[str] = field(default_factory=set)
    doing: Generator[None] | None = None

    @property
    def holds(self) -> bool:
        return self.slot.grant is not None and not self.slot.lost and self.boot < self.slot.until

    def step(self) -> None:
        if self.doing is None:
            self.doing = self._live()
        try:
            next(self.doing)
        except StopIteration:
            self.doing = None

    def die(self) -> None:
        self.slot, self.observed, self.doing, self.wrote = Slot(), None, None, set()

    def _nonce(self) -> str:
        nonce = f"{self.name}{self.chance.random()}"
        self.wrote.add(nonce)
        return nonce

    def _lossy(self, observation: Observation) -> Observation | None:
        return None if self.chance.random() < 0.1 else observation

    def _live(self) -> Generator[None]:
        if not self.slot.refs:
            yield from self._enter()
        elif self.slot.grant is not None and self.chance.random() < 0.7:
            sent, grant = self.boot, self.slot.grant
            found = self._lossy(self.lease.renew(grant, self._nonce(), WALL + self.skew + self.boot))
            if isinstance(found, Held) or found is None:
                yield
            self.slot, _ = apply_renewal(self.slot, found, TTL, sent, self.boot)
        else:
            self.slot, grant_now = remove_run(self.slot)
            if grant_now is not None:
                self.lease.release(grant_now)
            yield

    def _enter(self) -> Generator[None]:
        policy = self.chance.choice(tuple(WhenOccupied))
        move = acquire_slot(policy, TTL, self.observed, self.wrote, self._now())
        ask = next(move)
        while True:
            sent, found = self.boot, None
            match ask:
                case AcquireSlot(over):
                    me = Holder(self.name, self.name)
                    found = self._lossy(self.lease.try_for(me, self._nonce(), over, self._now().wall))
                case Adopt(grant):
                    found = self._lossy(self.lease.renew(grant, self._nonce(), self._now().wall))
                case ObserveSlot():
                    found = self._lossy(Seen(self.lease.stored) if self.lease.stored else Vacant(self.lease.fence))
                case SleepRequest() | RequestCancel():
                    pass
            yield
            try:
                ask = move.send(SlotAnswer(found, sent, self._now()))
            except StopIteration as end:
                entry, self.observed = end.value
                if isinstance(entry, Acquired):
                    self.slot = add_run(self.slot, entry)
                return

    def _now(self) -> Instant:
        return Instant(WALL + self.skew + self.boot, self.boot)


def test_slot_is_exclusive_despite_clock_skew() -> None:
    entered = 0
    for seed in range(300):
        chance, lease = Random(seed), Lease()
        nodes = [Node(name, lease, chance, chance.choice((0.0, -300.0, 300.0))) for name in "abc"]
        for _ in range(150):
            match chance.randrange(8):
                case 0:
                    passed = chance.choice((1.0, 5.0, 11.0, 31.0))
                    for node in nodes:
                        node.boot += passed
                case 1 if chance.random() < 0.2:
                    chance.choice(nodes).die()
                case _:
                    chance.choice(nodes).step()
            holders = [node.name for node in nodes if node.holds]
            assert len(holders) <= 1, seed
            entered += len(holders)
    assert entered > 1000


def test_slot_of_a_dead_node_is_eventually_taken_over() -> None:
    lease = Lease()
    chance = Random(1)
    dead, alive = (Node(name, lease, chance, 0.0) for name in "ab")
    assert isinstance(lease.try_for(Holder("a", "a"), "n", None, WALL), Held)
    del dead
    for _ in range(200):
        alive.boot += 1.0
        alive.step()
        if alive.holds:
            return
    pytest.fail("the slot was never free")
