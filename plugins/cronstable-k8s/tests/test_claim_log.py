"""The claim log's annotation."""

import hashlib
from collections.abc import Callable

import pytest
from cronstable_k8s import claim_log
from cronstable_k8s.claim_log import Log
from hypothesis import given
from hypothesis import strategies as st


@given(first=st.integers(1, 10**9), records=st.lists(st.binary(max_size=300), max_size=20))
def test_log_round_trips(first: int, records: list[bytes]) -> None:
    written = Log(first, tuple(records))
    assert claim_log.decode(claim_log.encode(written)) == (written, "")


def test_missing_annotation_is_an_empty_log() -> None:
    assert claim_log.decode(None) == (Log(), "")
    assert (Log().last, Log().read(1), Log().add(b"x")) == (0, None, Log(1, (b"x",)))


def test_trimmed_numbers_stay_taken() -> None:
    left = Log(1, (b"a", b"b", b"c")).trim(3)
    assert (left.first, left.last, left.read(2), left.read(3)) == (3, 3, None, b"c")
    empty = left.trim(99)
    assert (empty.first, empty.last, empty.add(b"d").read(4)) == (4, 3, b"d")


@pytest.mark.parametrize("text", ["", "1", "1 0 0 x", "2 1 0 x", "1 x 1 eJw=", "one two three four", "1 1 -1 x"])
def test_malformed_annotation_is_reported(text: str) -> None:
    found, damage = claim_log.decode(text)
    assert found == Log()
    assert damage


CORRUPTIONS: list[Callable[[str], str]] = [
    lambda packed: packed[:-8],
    lambda packed: "!" + packed,
    lambda packed: packed[:9] + "AAAA" + packed[13:],
    lambda packed: "",
]


@pytest.mark.parametrize("spoil", CORRUPTIONS)
def test_damaged_records_keep_their_numbers(spoil: Callable[[str], str]) -> None:
    head, _, packed = claim_log.encode(Log(7, (b"record seven", b"record eight"))).rpartition(" ")
    found, damage = claim_log.decode(f"{head} {spoil(packed)}")
    assert (found.first, found.last, found.read(7)) == (9, 8, None)
    assert damage


def test_a_count_that_does_not_fit_is_damage() -> None:
    found, damage = claim_log.decode(claim_log.encode(Log(1, (b"a", b"b"))).replace("1 1 2", "1 1 3"))
    assert (found, "holds 2" in damage) == (Log(4), True)


def test_a_small_text_that_unpacks_to_gigabytes_is_damage(monkeypatch: pytest.MonkeyPatch) -> None:
    text = claim_log.encode(Log(1, (b"x" * 100_000,)))
    monkeypatch.setattr(claim_log, "MAX_LOG_BYTES", 50_000)
    assert claim_log.decode(text)[1] == "the records of the claim log are damaged: it is cut off or too large"


def test_a_window_of_a_thousand_jobs_a_minute_fits() -> None:
    """The log holds 50 jobs per record for twice 99 s, plus the records that await the next trim."""
    records = []
    for minute in range(4):
        for chunk in range(20):
            nonce = hashlib.sha256(f"{minute}.{chunk}".encode()).hexdigest()[:16]
            starts = ",".join(
                f'["nightly-report-{chunk * 50 + i:04d}",{1_800_000_000 + 60 * minute},0]' for i in range(50)
            )
            started_at = ",".join(f'"{hashlib.sha256(f"{nonce}{i}".encode()).hexdigest()[:16]}"' for i in range(50))
            records.append(f'{{"b":[{started_at}],"n":"{nonce}","s":[{starts}],"v":1}}'.encode())
    assert len(claim_log.encode(Log(1, tuple(records)))) < 100 * 1024
