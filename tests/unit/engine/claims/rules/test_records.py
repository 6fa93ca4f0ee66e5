"""Tests the encoding of claim records and their effect on the ledger."""

import contextlib
import json
from types import MappingProxyType

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.model.decision import Reason
from cronstable.model.lease import may_be_record
from cronstable_daemon.engine.claims.rules.records import DamagedRecordError, apply, decode, encode, find_lowest_needed
from cronstable_daemon.engine.claims.rules.types import Head, KnownSince, Ledger, OccurrenceState, Record, Skip, Start

numbers = st.integers(0, 2**40)
text = st.text(max_size=8)
heads = st.builds(
    Head,
    nonce=text,
    term=text,
    fence=numbers,
    node=text,
    token=text,
    at=numbers,
    floor=numbers,
    low=numbers,
    known=st.builds(
        KnownSince, text, numbers, st.dictionaries(text, numbers, max_size=3).map(lambda d: MappingProxyType(dict(d)))
    ),
)
records = st.builds(
    Record,
    heads,
    st.lists(st.builds(Start, text, numbers, numbers), max_size=3).map(tuple),
    st.lists(st.builds(Skip, text, numbers, text), max_size=3).map(tuple),
    st.lists(text, max_size=3).map(tuple),
    st.lists(text, max_size=3).map(tuple),
)


def make_head(number: int, floor: int = 0, at: int = 1000) -> Head:
    return Head(f"n{number}", "n1", 7, "node", "token", at, floor, 1, KnownSince())


@given(records)
def test_a_record_survives_a_round_trip(record: Record) -> None:
    assert decode(encode(record)) == record


def test_the_stored_format_is_stable_and_allows_lone_surrogates() -> None:
    known = KnownSince("set", 5, {"b\udc80": 7, "a": 6})
    record = Record(
        Head("n2", "n1", 7, "nöde", "token", 1000, 90, 1, known),
        (Start("b\udc80", 100, 1),),
        (Skip("a", 100, Reason.PAUSED),),
        ("r1",),
        ("r2",),
    )
    data = (
        b'{"b":["r1"],"f":7,"fl":90,"k":["set",5,{"a":6,"b\xed\xb2\x80":7}],"lo":1,"n":"n2","o":"n1","r":["r2"],'
        b'"s":[["b\xed\xb2\x80",100,1]],"t":1000,"v":1,"w":["n\xc3\xb6de","token"],"x":[["a",100,"paused"]]}'
    )
    assert encode(record) == data
    assert decode(data) == record


@given(st.binary(max_size=60))
def test_arbitrary_bytes_decode_or_count_as_damaged(data: bytes) -> None:
    with contextlib.suppress(DamagedRecordError):
        assert encode(decode(data)) == data


@pytest.mark.parametrize(
    "change",
    [
        {"v": 2},
        {"f": "7"},
        {"f": True},
        {"f": -1},
        {"f": 10**309},
        {"fl": 10**309},
        {"s": {}},
        {"s": []},
        {"unknown": 1},
        {"s": [["job", 1]]},
        {"w": ["a"]},
    ],
)
def test_a_record_with_an_invalid_field_is_damaged(change: dict[str, object]) -> None:
    document = json.loads(encode(Record(make_head(1)))) | change
    with pytest.raises(DamagedRecordError):
        decode(json.dumps(document, sort_keys=True, separators=(",", ":")).encode())


def test_a_record_of_fifty_claims_is_small() -> None:
    record = Record(make_head(1), tuple(Start(f"some-job-name-{n}", 1_800_000_000) for n in range(50)))
    assert len(encode(record)) < 3000


def test_run_ids_depend_on_nonce_and_index() -> None:
    first, second = Record(make_head(1)), Record(make_head(2))
    assert len({first.derive_run_id(0), first.derive_run_id(1), second.derive_run_id(0)}) == 3
    assert first.derive_run_id(0) == Record(make_head(1), (Start("job", 1),)).derive_run_id(0)


def test_a_ledger_keeps_marks_above_the_floor_and_recent_retries() -> None:
    ledger = apply(Ledger(), 1, Record(make_head(1, at=300), (Start("a", 100), Start("b", 300))))
    ledger = apply(ledger, 2, Record(make_head(2), (Start("a", 100, 1),)))
    assert find_lowest_needed(ledger, 3, 0) == 1
    assert find_lowest_needed(ledger, 3, 200) == 1
    assert find_lowest_needed(ledger, 3, 300) == 2
    assert find_lowest_needed(ledger, 3, 1000) == 3
    ledger = apply(ledger, 3, Record(make_head(3, floor=200)))
    assert (ledger.get_last_attempt("a", 100), ledger.get_last_attempt("b", 300)) == (1, 0)
    assert ledger.is_claimed("a", 150)
    ledger = apply(ledger, 4, Record(make_head(4, floor=1000)))
    assert ledger.decisions == {}
    assert ledger.unstarted == {}
    assert find_lowest_needed(ledger, 5, 0) == 5


def test_started_ids_settle_their_claims() -> None:
    first = Record(make_head(1), (Start("a", 100), Start("b", 100)))
    ledger = apply(Ledger(), 1, first)
    assert set(ledger.unstarted.values()) == {("a", 100), ("b", 100)}
    ledger = apply(ledger, 2, Record(make_head(2), spawned=(first.derive_run_id(1), "unknown")))
    assert set(ledger.unstarted.values()) == {("a", 100)}
    decision = ledger.get_decision("b", 100)
    assert decision is not None
    assert decision.state is OccurrenceState.STARTED


def test_a_new_claim_of_the_same_attempt_replaces_the_run_id() -> None:
    first, second = Record(make_head(1), (Start("a", 100),)), Record(make_head(2), (Start("a", 100),))
    ledger = apply(apply(Ledger(), 1, first), 2, second)
    assert set(ledger.unstarted) == {second.derive_run_id(0)}


@given(records)
def test_may_be_record_accepts_every_record(record: Record) -> None:
    assert may_be_record(encode(record))


@pytest.mark.parametrize("data", [b"", b"x", b"[7]", b"7", b"{}", b"\xff", b"[" * 100_000])
def test_may_be_record_rejects_bytes_without_a_version(data: bytes) -> None:
    assert not may_be_record(data)
