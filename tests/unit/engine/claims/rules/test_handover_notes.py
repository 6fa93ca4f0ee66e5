"""Tests the encoding and ageing of handover notes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.engine.claims.rules.handover_notes import (
    HandoverNote,
    NotesByToken,
    collect_cancelled,
    collect_started,
    decode,
    encode,
    find_active_runs,
    observe,
)

NOTHING: NotesByToken = {}
TTL = 5.0


def make_note(token: str = "a", nonce: str = "1", runs: dict[str, str] | None = None, *cancel: str) -> bytes:
    return encode(HandoverNote(token, nonce, runs or {}, cancel))


def test_a_run_elsewhere_blocks_its_job() -> None:
    notes = observe(
        NOTHING, [make_note(runs={"r1": "job", "r2": "job"}), make_note("b", runs={"r3": "other"})], {"me"}, 10
    )
    assert find_active_runs(notes, TTL, 12) == {"job": ("r1", "r2"), "other": ("r3",)}


def test_a_note_unchanged_for_one_ttl_blocks_nothing() -> None:
    notes = observe(NOTHING, [make_note(runs={"r1": "job"})], {"me"}, 10)
    notes = observe(notes, [make_note(runs={"r1": "job"})], {"me"}, 14)
    assert find_active_runs(notes, TTL, 14.9) == {"job": ("r1",)}
    assert find_active_runs(notes, TTL, 15) == {}


def test_a_refreshed_note_keeps_blocking() -> None:
    notes = observe(NOTHING, [make_note(runs={"r1": "job"})], {"me"}, 10)
    notes = observe(notes, [make_note(nonce="2", runs={"r1": "job"})], {"me"}, 14)
    assert find_active_runs(notes, TTL, 18) == {"job": ("r1",)}


def test_a_removed_note_blocks_nothing() -> None:
    notes = observe(NOTHING, [make_note(runs={"r1": "job"})], {"me"}, 10)
    assert find_active_runs(observe(notes, [], {"me"}, 11), TTL, 11) == {}


def test_a_process_ignores_its_own_note() -> None:
    assert find_active_runs(observe(NOTHING, [make_note("me", runs={"r1": "job"})], {"me"}, 10), TTL, 10) == {}


def test_a_note_lists_the_runs_to_cancel() -> None:
    assert collect_cancelled(observe(NOTHING, [make_note("a", "1", {}, "r1", "r2")], {"me"}, 10)) == {"r1", "r2"}


def test_active_and_unlogged_runs_count_as_started() -> None:
    stored = encode(HandoverNote("a", "1", {"r1": "job"}, (), ("r2",)))
    assert collect_started(observe(NOTHING, [stored, make_note("me", runs={"r3": "job"})], {"me"}, 10)) == {"r1", "r2"}


@given(st.binary(max_size=40))
def test_arbitrary_bytes_block_nothing(data: bytes) -> None:
    assert find_active_runs(observe(NOTHING, [data], {"me"}, 10), TTL, 10) == {}


def test_a_note_survives_a_round_trip() -> None:
    written = HandoverNote("a", "n", {"r1": "jöb"}, ("r2",), ("r3",))
    assert decode(encode(written)) == written


STORED = b'{"c":[],"n":"1","r":{"r1":"j\\u00f6b\\udc80"},"t":"a","v":1}'


def test_the_stored_format_is_stable_and_unknown_keys_are_ignored() -> None:
    note = HandoverNote("a", "1", {"r1": "jöb\udc80"}, ())
    assert encode(note) == STORED
    assert decode(STORED.replace(b'"v"', b'"new":0,"v"')) == note


@pytest.mark.parametrize(("old", "new"), [(b'"v":1', b'"v":2'), (b',"v":1', b""), (b'"c":[],', b""), (b'"a"', b"7")])
def test_an_invalid_note_is_ignored(old: bytes, new: bytes) -> None:
    assert decode(STORED.replace(old, new)) is None
