"""Waiting attempts travel as changes. A reader ends up with the sender's state, whatever is lost or repeated."""

import random

import pytest

from cronstable.api import PendingRetry, PoolUse, WaitingAttempt
from cronstable_daemon.features.cluster_view.rules import waits
from cronstable_daemon.features.cluster_view.rules.messages import WAITS_BYTES, WaitsUpdate, decode, encode
from cronstable_daemon.features.cluster_view.rules.waits import WaitCopy, WaitLog


def make_view(queue, active, others=()):
    """Return a full pool with the jobs of ``queue`` waiting for it, and ``others`` for a parent or a retry."""
    words = f"pool db is full: {active}"
    attempts = [WaitingAttempt(f"j{n}", n, 0, float(n), words, "db", n + 60.0) for n in queue]
    attempts += [WaitingAttempt(f"c{n}", None, n % 2, float(n), f"waits for p{n}") for n in others]
    pools = {"db": PoolUse(1, (active,), len(queue))} if queue else {}
    retries = {f"j{n}": PendingRetry(1, 3, n + 9.0, 9.0, n) for n in others}
    return {each.job: (each,) for each in attempts}, pools, retries


def send(log, since):
    """Return the pages after ``since``, as they arrive."""
    pages = [decode(encode(log.build(since)), WaitsUpdate)]
    while pages[-1].more:
        pages.append(decode(encode(log.build(pages[-1].upto)), WaitsUpdate))
    return pages


def test_a_node_without_waits_or_busy_pools_sends_nothing():
    log = WaitLog(lambda: ({}, {"db": PoolUse(2, waits=3)}, {}))
    assert (log.refresh(), log.build(0)) == (False, None)


def test_a_queue_of_2000_travels_once_and_each_step_of_its_drain_is_small():
    view = make_view(range(2000), "first")
    log, copy = WaitLog(lambda: view), WaitCopy("i")
    pages = send(log, 0)
    assert max(len(encode(page)) for page in pages) < 1.1 * WAITS_BYTES < sum(len(encode(page)) for page in pages)
    assert len(set().union(*map(copy.apply, pages))) == 2000
    assert (log.refresh(), log.refresh(), log.build(copy.version).changes) == (True, False, ())
    for head in range(1, 10):
        view = make_view(range(head, 2000), f"j{head - 1}")
        (page,) = send(log, copy.version)
        assert len(encode(page)) < 200
        assert (copy.apply(page), copy.get_view()) == ({f"j{head - 1}"}, view)


@pytest.mark.parametrize("seed", range(20))
def test_readers_converge_despite_lost_and_repeated_pages(seed, monkeypatch):
    monkeypatch.setattr(waits, "MAX_GONE", 8)
    monkeypatch.setattr(waits, "WAITS_BYTES", 200)
    rng, view, written, sent = random.Random(seed), make_view([0], "x"), 0, []
    log, steady, lossy, polling = WaitLog(lambda: view), WaitCopy("i"), WaitCopy("i"), WaitCopy("i")
    log.refresh()
    for _ in range(60):
        queue, others = (rng.sample(range(12), rng.choice((0, 1, 6))) for _ in "ab")
        view = make_view(queue, rng.choice("xy"), others) if rng.random() < 0.7 else view
        # A reader with a gap asks for everything. The readers of a store all get that answer.
        pages = send(log, 0 if lossy.has_gap else written)
        if is_cut := rng.random() < 0.2:
            del pages[1:]
        written, is_lost = pages[-1].upto, rng.random() < 0.2
        sent += pages
        for page in pages:
            steady.apply(page)
            if not is_lost:
                lossy.apply(page)
        steady.apply(rng.choice(sent))
        assert not steady.has_gap
        assert is_cut or steady.get_view() == view
        assert is_cut or is_lost or lossy.get_view() == (({}, {}, {}) if lossy.has_gap else view)
        if rng.random() < 0.3:
            for page in send(log, polling.version):
                polling.apply(page)
            assert polling.get_view() == view
