"""Tests the warning about etcd's quota on the model."""

import pytest
from cronstable_etcd.quota import QuotaCheck

pytestmark = pytest.mark.anyio

MIB = 1 << 20
HOUR = 3600


def create_check(one):
    return QuotaCheck(one.gateway, one.host.clock)


@pytest.mark.parametrize(
    ("file", "in_use", "quota", "expected"),
    [
        (49, 49, 100, None),
        (50, 50, 100, "etcd has used 50% of its quota of 100 MiB, and refuses all writes at 100%; turn on compaction"),
        (79, 5, 100, None),
        (80, 5, 100, "80% of its quota of 100 MiB, and refuses all writes at 100%; run `etcdctl defrag`"),
        (3000, 3000, 8192, None),
        (3000, 3000, -1, None),
    ],
)
async def test_any_member_can_cause_the_warning(model, node, file, in_use, quota, expected):
    etcd = model()
    etcd.set_sizes(2, file * MIB, in_use * MIB, quota * MIB)
    warning = await create_check(node(etcd, "a", members=3)).run()
    assert warning is None if expected is None else expected in warning


@pytest.mark.parametrize("page", ["", "<html>", "etcd_mvcc_db_total_size_in_bytes 0\n"])
async def test_status_replaces_missing_metrics(model, node, page):
    etcd = model()
    etcd.metrics["http://member-1:2379"] = page
    check = create_check(node(etcd, "a"))
    assert await check.run() is None
    etcd.status = {"dbSize": 1536 * MIB, "dbSizeInUse": 1500 * MIB}
    assert "75% of the default quota of 2 GiB" in await check.run()
    etcd.status["dbSizeQuota"] = 8192 * MIB
    assert await check.run() is None


async def test_warning_stays_while_no_member_gives_its_size(model, node):
    etcd = model()
    etcd.set_sizes(1, 60 * MIB, 60 * MIB, 100 * MIB)
    one = node(etcd, "a")
    check = create_check(one)
    assert "60%" in await check.run()
    one.line.cut = "refused"
    assert "60%" in await check.run()
    one.line.cut, etcd.metrics["http://member-1:2379"], etcd.status = None, "", {}
    assert "60%" in await check.run()


def compact_hourly(seconds):
    """Return the seconds of revisions that etcd holds with a retention of an hour."""
    return min(seconds, HOUR + seconds % HOUR)


@pytest.mark.parametrize(
    ("size_at", "first_at", "words"),
    [
        (lambda t: 7000 * t, 3 * HOUR, "which it reaches in 3 days at the current rate; turn on compaction"),
        (lambda t: 2000 * t - t % 600 * 1500, 3 * HOUR, "in 12 days"),
        (lambda t: 400_000 * t, 300, "within 2 hours"),
        (lambda t: 1000 * t, None, None),
        (lambda t: 70_000 * compact_hourly(t), None, None),
    ],
    ids=["100 runs a minute", "uneven", "flood", "slow", "compacted"],
)
async def test_growth_causes_the_warning_long_before_etcd_is_half_full(model, node, size_at, first_at, words):
    etcd = model()
    one = node(etcd, "a")
    check, warnings = create_check(one), {}
    for seconds in range(0, 6 * HOUR, 300):
        etcd.set_sizes(1, MIB + size_at(seconds), MIB + size_at(seconds), 2048 * MIB)
        if warning := await check.run():
            warnings[seconds] = warning
        one.host.clock.advance(300)
    assert min(warnings, default=None) == first_at
    assert first_at is None or words in warnings[first_at]
    etcd.set_sizes(1, MIB, MIB, 2048 * MIB)
    assert await check.run() is None
