"""Tests how outbox entries reach the log, outlive trims, and pass from one process to another."""

import pytest

from cronstable_daemon.engine.claims.rules import records
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.metadata import (
    ANNOUNCEMENTS,
    DONE,
    METADATA_BYTES_PER_NOTE,
    OUTBOX,
    OUTBOX_BYTES,
    LoggedOutbox,
)
from cronstable_daemon.engine.claims.rules.open_claims import describe_changes, keep_readable
from cronstable_daemon.engine.claims.rules.types import CLAIMS_PER_APPEND, Head, KnownSince, Ledger, Record, SweepResult

TTL = 5.0
VALUE = {"job": "backup"}
LARGE = {"text": "x" * 1000}


class Store:
    """The encoded records and handover notes, and the time."""

    def __init__(self):
        self.records, self.notes, self.last, self.now = {}, {}, 0, 0.0

    def read(self):
        """Return the ledger of a process that reads only the records that were not trimmed."""
        ledger = Ledger()
        for number, data in self.records.items():
            ledger = records.apply(ledger, number, records.decode(data))
        return ledger

    @property
    def logged(self):
        return {key.removeprefix(OUTBOX): item.value for key, item in self.read().metadata.items()}


class Process:
    def __init__(self, store, token):
        self.store, self.token = store, token
        self.outbox, self.handover, self.ledger = LoggedOutbox(), Handover(token, TTL), Ledger()
        self.refreshes = 0

    def lead(self):
        self.ledger = self.store.read()
        self.handover.begin(self.store.now)
        self.outbox.begin_term()
        return self

    def work(self, after=0.0, *, trims=False):
        """Do one round as leader, and return what it inherits. With ``trims``, no earlier record is needed."""
        store = self.store
        store.now += after
        self.handover.record_notes(store.notes.values(), store.now, store.now)
        inherited = self.outbox.inherit(self.ledger, self.handover)
        wants = SweepResult(metadata=self.outbox.plan_changes(self.ledger, self.handover))
        changes = describe_changes({}, wants, (), CLAIMS_PER_APPEND)
        if changes.metadata or trims:
            number = store.last = store.last + 1
            low = number if trims else max(1, self.ledger.low)
            head = Head(f"n{number}", "term", 1, "node", self.token, 0, 0, low, KnownSince())
            record = keep_readable(self.ledger, Record(head, changes=changes), is_full=False)
            self.ledger = records.apply(self.ledger, number, record)
            store.records = {n: data for n, data in store.records.items() if n >= record.head.low}
            store.records[number] = records.encode(record)
        return inherited

    def write_note(self):
        self.refreshes += 1
        self.outbox.count_announcement()
        listed, kept = self.outbox.announce(self.ledger)
        self.store.notes[self.token] = self.handover.encode_note(str(self.refreshes), {}, active=kept, outbox=listed)

    def exit(self):
        self.outbox.release_all()
        self.write_note()


@pytest.fixture
def store():
    return Store()


def lead_with_entry(store):
    a = Process(store, "a").lead()
    a.outbox.add("key", VALUE)
    a.work()
    assert store.logged == {"key": VALUE}
    return a


def test_an_entry_that_is_finished_before_it_was_sent_costs_no_write(store):
    a = Process(store, "a").lead()
    a.outbox.add("key", VALUE)
    assert not a.outbox.finish("key")
    a.work()
    assert (store.last, a.outbox.is_idle) == (0, True)


def test_a_finished_entry_leaves_the_log(store):
    a = lead_with_entry(store)
    assert a.work(2 * TTL) == {}
    assert a.outbox.finish("key")
    a.work()
    a.work()
    assert (store.logged, store.last, a.outbox.is_idle) == ({}, 2, True)


def test_the_entry_of_a_dead_leader_is_inherited_once_after_one_ttl(store):
    lead_with_entry(store)
    b = Process(store, "b").lead()
    assert [b.work(TTL - 1), b.work(1), b.work(TTL)] == [{}, {"key": VALUE}, {}]


def test_a_former_leader_keeps_its_entry_while_its_note_changes(store):
    a = lead_with_entry(store)
    b = Process(store, "b").lead()
    for _ in range(20):
        a.write_note()
        assert b.work(1) == {}
    assert b.work(TTL) == {"key": VALUE}


def test_a_former_leader_adds_and_finishes_entries_through_its_note(store):
    a = lead_with_entry(store)
    b = Process(store, "b").lead()
    a.outbox.finish("key")
    a.outbox.add("new", VALUE)
    a.write_note()
    assert b.work(TTL) == {}
    assert store.logged == {"new": VALUE}


def test_a_finished_entry_is_announced_for_a_limited_time(store):
    a = lead_with_entry(store)
    a.outbox.finish("key")
    for _ in range(ANNOUNCEMENTS):
        a.write_note()
        assert store.notes["a"]
    a.write_note()
    assert (store.notes["a"], a.outbox.is_idle) == (b"", True)


def test_a_released_entry_is_left_to_the_next_term(store):
    a = lead_with_entry(store)
    a.outbox.release("key")
    assert [a.work(2 * TTL), a.work(2 * TTL)] == [{}, {}]
    assert a.lead().work(TTL) == {"key": VALUE}


def test_a_stale_final_note_is_inherited_by_only_one_of_two_successive_leaders(store):
    a = Process(store, "a")
    a.outbox.add("key", VALUE)
    a.exit()
    b = Process(store, "b").lead()
    assert [b.work(), b.work()] == [{}, {"key": VALUE}]
    b.outbox.finish("key")
    assert [b.work(), b.work(TTL), b.work(trims=True)] == [{}, {}, {}]
    assert store.logged == {"key": DONE}
    c = Process(store, "c").lead()
    assert [c.work(), c.work(2 * TTL), c.work()] == [{}, {}, {}]
    store.notes.clear()
    c.work()
    assert store.logged == {}


def test_an_unfinished_entry_of_a_final_note_passes_on_again(store):
    a = lead_with_entry(store)
    a.exit()
    assert Process(store, "b").lead().work() == {"key": VALUE}
    assert Process(store, "c").lead().work() == {"key": VALUE}


@pytest.mark.parametrize("count", [1, 40])
def test_entries_are_carried_across_trims(store, count):
    a = Process(store, "a").lead()
    backlog = {f"key{number}": LARGE for number in range(count)}
    for key, value in backlog.items():
        a.outbox.add(key, value)
    for _ in range(5):
        a.work()
    before = store.last
    for _ in range(12):
        a.work(trims=True)
        assert store.logged == backlog
    assert min(store.records) > before
    assert Process(store, "b").lead().work(TTL) == backlog


def test_entries_beyond_the_capacity_wait_in_their_process(store):
    a = Process(store, "a").lead()
    for number in range(60):
        a.outbox.add(f"key{number}", LARGE)
    for _ in range(10):
        a.work()
    first = store.logged
    assert OUTBOX_BYTES - 1100 < sum(item.size for item in store.read().metadata.values()) <= OUTBOX_BYTES
    for key in first:
        a.outbox.finish(key)
    for _ in range(10):
        a.work()
    assert store.logged.keys() == {f"key{number}" for number in range(60)} - first.keys()


def test_a_final_note_prefers_the_entries_that_the_log_lacks(store):
    a = Process(store, "a").lead()
    for number in range(12):
        a.outbox.add(f"key{number}", LARGE)
        a.work()
    a.outbox.add("last", LARGE)
    a.exit()
    b = Process(store, "b").lead()
    assert len(b.work(TTL) | b.work()) == 13


def test_an_entry_that_no_note_could_hold_is_refused():
    with pytest.raises(ValueError, match="too large"):
        LoggedOutbox().add("key", {"text": "x" * METADATA_BYTES_PER_NOTE})
