"""When the daemon of an unchanged run list counts as dead."""

import pytest

from cronstable_daemon.engine.recovery.rules.heartbeats import HeartbeatTracker


@pytest.mark.parametrize(
    ("reads", "outage_at", "dead_from"),
    [
        pytest.param({100: "v1", 104: "v1"}, None, 110, id="an unchanged list counts from its first read"),
        pytest.param({100: "v1", 104: "v2"}, None, 114, id="a new version counts from its own"),
        pytest.param({100: "v1", 102: None, 104: "v1"}, None, 114, id="a list that was gone counts anew"),
        pytest.param({100: "v1", 104: "v1"}, 102, 127, id="an outage adds the time to reconnect"),
        pytest.param({100: "v1", 104: "v1"}, 80, 110, id="an old outage adds nothing"),
    ],
)
def test_a_daemon_counts_as_dead_once_its_list_has_stopped_changing(reads, outage_at, dead_from):
    heartbeats = HeartbeatTracker(dead_after=10, reopen_time=15)
    if outage_at is not None:
        heartbeats.record_outage(outage_at)
    for now, version in reads.items():
        heartbeats.record_read([] if version is None else [("list", version)], now)
    assert not heartbeats.has_stopped("list", reads[104], dead_from - 0.1)
    assert heartbeats.has_stopped("list", reads[104], dead_from)
