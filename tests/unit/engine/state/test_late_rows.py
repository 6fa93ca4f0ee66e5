"""A read of the newest rows is right for each order in which nodes can store them."""

import random

import pytest

from cronstable_daemon.engine.state.rules.late_rows import (
    add_stored_at_if_late,
    cut_to_newest,
    has_newest,
    reaches_back,
)
from cronstable_daemon.engine.state.rules.records import decode, decode_runs, encode


def store(ended, at):
    return decode(add_stored_at_if_late("runs/a", encode({"outcome": "success", "finishedAt": ended}), at))


def draw_stream(rng):
    """Return the rows of three nodes in stored order. Each node has one outage."""
    writes = []
    for _ in range(3):
        down, up = sorted(rng.sample(range(300), 2))
        ends = rng.choices(range(300), k=rng.choice((3, 20, 80)))
        writes += [(up if down <= ended < up else ended, ended) for ended in ends]
    return [store(ended, at) for at, ended in sorted(writes)]


@pytest.mark.parametrize("seed", range(20))
def test_a_read_that_reaches_back_has_each_later_row(seed):
    stream = draw_stream(random.Random(seed))
    for count in range(6, len(stream), 5):
        depths = (depth for depth in range(count, len(stream)) if has_newest(stream[-depth:], count))
        rows = cut_to_newest(decode_runs("a", stream[-next(depths, len(stream)) :], now=300), count)
        unread = [record["finishedAt"] for record in stream[: -len(rows)]]
        assert not reaches_back(rows, count, since=max(unread, default=0))
        assert reaches_back(rows, count, since=310)


def test_a_node_that_is_always_a_little_late_causes_no_longer_read():
    assert has_newest([store(ended, ended + 9) for ended in range(0, 1200, 60)], 20)


@pytest.mark.parametrize(
    ("stream", "raw"),
    [("runs/a", encode({"finishedAt": 99.5})), ("retries/a", encode({"finishedAt": 1})), ("runs/a", b"damaged")],
)
def test_other_records_stay_as_they_are(stream, raw):
    assert add_stored_at_if_late(stream, raw, 100) == raw
