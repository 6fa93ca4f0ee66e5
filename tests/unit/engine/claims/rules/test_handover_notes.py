"""Tests the encoding and ageing of handover notes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.handover_notes import HandoverNote, decode, encode
from tests.daemons import make_job

TTL = 5.0


def make_note(token: str = "a", nonce: str = "1", runs: dict[str, str] | None = None, *cancel: str) -> bytes:
    return encode(HandoverNote(token, nonce, runs or {}, cancel))


def read_notes(*stored: bytes) -> Handover:
    """Return the state of the process "me", which has read these notes at boot time 10."""
    handover = Handover("me", TTL)
    handover.record_notes(stored, 10, 10)
    return handover


def test_a_run_elsewhere_blocks_its_job() -> None:
    handover = read_notes(make_note(runs={"r1": "job", "r2": "job"}), make_note("b", runs={"r3": "other"}))
    assert handover.find_remote_runs(12) == {"job": ("r1", "r2"), "other": ("r3",)}


def test_a_note_unchanged_for_one_ttl_blocks_nothing() -> None:
    handover = read_notes(make_note(runs={"r1": "job"}))
    handover.record_notes([make_note(runs={"r1": "job"})], 14, 14)
    assert handover.find_remote_runs(14.9) == {"job": ("r1",)}
    assert handover.find_remote_runs(15) == {}


def test_a_refreshed_note_keeps_blocking() -> None:
    handover = read_notes(make_note(runs={"r1": "job"}))
    handover.record_notes([make_note(nonce="2", runs={"r1": "job"})], 14, 14)
    assert handover.find_remote_runs(18) == {"job": ("r1",)}


def test_a_removed_note_blocks_nothing() -> None:
    handover = read_notes(make_note(runs={"r1": "job"}))
    handover.record_notes([], 11, 11)
    assert handover.find_remote_runs(11) == {}


def test_a_process_ignores_its_own_note() -> None:
    assert read_notes(make_note("me", runs={"r1": "job"})).find_remote_runs(10) == {}


def test_a_note_lists_the_runs_to_cancel() -> None:
    job, stored = make_job("job"), [make_note("a", "1", {}, "r1", "r2")]
    cancelled = Handover("me", TTL).find_cancelled_runs(stored, dict.fromkeys(("r1", "r2", "r3"), job), 10)
    assert cancelled == [(job, "r1"), (job, "r2")]


def test_active_and_unlogged_runs_count_as_started() -> None:
    stored = encode(HandoverNote("a", "1", {"r1": "job"}, (), ("r2",)))
    assert read_notes(stored, make_note("me", runs={"r3": "job"})).started_runs == {"r1", "r2"}


@given(st.binary(max_size=40))
def test_arbitrary_bytes_block_nothing(data: bytes) -> None:
    assert read_notes(data).find_remote_runs(10) == {}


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
