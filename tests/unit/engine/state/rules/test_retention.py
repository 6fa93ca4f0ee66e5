"""When the records of a removed job may be deleted."""

from datetime import UTC, datetime

import pytest

from cronstable.model.job import Json
from cronstable_daemon.engine.state.rules.records import make_stream_name
from cronstable_daemon.engine.state.rules.retention import (
    MANIFEST_INTERVAL,
    MAX_MANIFEST_GAP,
    Manifest,
    Retention,
    count_manifests_to_keep,
    decode_manifest,
    find_former_nodes,
    find_latest_time,
    group_by_former_node,
)

DAY = 86_400.0
GRACE = 7 * DAY
NOW = 1_800_000_000.0


def history(
    names: frozenset[str], *, days: float = 8, until: float = NOW, host: str = "a", every: float = MANIFEST_INTERVAL
) -> list[Manifest]:
    """Manifests of one node over ``days`` up to ``until``."""
    count = int(days * DAY / every)
    return [Manifest(host, "id", names, until - every * number) for number in range(count, -1, -1)]


def make_retention(*manifests: Manifest) -> Retention:
    return Retention.from_manifests(manifests, GRACE, NOW)


def test_unlisted_job_expires_when_its_newest_record_is_old() -> None:
    retention = make_retention(*history(frozenset({"kept"})))
    assert retention.is_candidate("runs/gone")
    assert retention.is_expired({"finishedAt": NOW - GRACE})
    assert not retention.is_expired({"finishedAt": NOW - GRACE + 1})
    assert not retention.is_candidate("runs/kept")


def test_a_job_that_any_node_named_within_the_grace_stays() -> None:
    manifests = history(frozenset({"kept"}))
    assert not make_retention(*manifests, Manifest("b", "id", frozenset({"rare"}), NOW - GRACE + 1)).is_candidate(
        "runs/rare"
    )
    assert make_retention(*manifests, Manifest("b", "id", frozenset({"rare"}), NOW - GRACE)).is_candidate("runs/rare")


def test_nothing_expires_until_manifests_cover_the_grace_period() -> None:
    assert not make_retention().covered
    assert not make_retention(*history(frozenset(), days=6.9)).covered
    assert make_retention(*history(frozenset(), days=7)).covered
    assert not make_retention(*history(frozenset(), days=6.9)).is_candidate("runs/gone")


def test_long_shutdown_restarts_the_grace_period() -> None:
    old = history(frozenset({"x"}), until=NOW - 30 * DAY)
    assert not make_retention(*old, *history(frozenset({"x"}), days=1)).covered
    assert make_retention(*old, *history(frozenset({"x"}), days=7)).covered


@pytest.mark.parametrize(("hole", "covered"), [(MAX_MANIFEST_GAP, True), (MAX_MANIFEST_GAP + 60, False)])
def test_manifest_gap_of_up_to_a_day_is_tolerated(hole: float, covered: bool) -> None:
    late = history(frozenset(), days=3)
    early = history(frozenset(), days=6, until=late[0].at - hole)
    assert make_retention(*early, *late).covered is covered
    assert make_retention(*history(frozenset(), days=9, until=NOW - hole)).covered is covered


def test_manifests_of_all_nodes_count_towards_coverage() -> None:
    a = history(frozenset({"x"}), days=4, until=NOW - 4 * DAY)
    b = history(frozenset({"y"}), days=4, host="b")
    assert make_retention(*a, *b).covered
    assert not make_retention(*a, *b).is_candidate("runs/x")
    assert not make_retention(*a, *b).is_candidate("runs/y")


def test_a_manifest_from_the_future_names_its_jobs_and_fills_no_hole() -> None:
    future = Manifest("b", "id", frozenset({"x"}), NOW + 90 * DAY)
    assert not make_retention(*history(frozenset()), future).is_candidate("runs/x")
    assert not make_retention(*history(frozenset(), days=9, until=NOW - 2 * DAY), future).covered


@pytest.mark.parametrize(
    ("name", "may"),
    [
        ("runs/gone", True),
        ("retries/gone", True),
        ("catchup/gone/node-a", True),
        ("slots/a/b", True),
        ("runs/kept", False),
        ("catchup/kept", False),
        ("catchup/kept/node-a", False),
        ("runs/team/kept", False),
        ("runs/kept-not", True),
        ("counters/host", False),
        ("manifests/host", False),
        ("meta", False),
        ("runs", False),
        ("cluster/reboot-ran", False),
        ("artifacts/gone", False),
        ("later/gone", False),
        (make_stream_name("runs", "gone" * 200), True),
        (make_stream_name("runs", "long" * 200), False),
        (make_stream_name("catchup", "gone" * 200, "node"), False),
    ],
)
def test_only_streams_of_unlisted_jobs_are_candidates(name: str, may: bool) -> None:
    retention = make_retention(*history(frozenset({"kept", "team/kept", "long" * 200})))
    assert retention.is_candidate(name) is may


@pytest.mark.parametrize(("days", "former"), [(7.25, set()), (7.3, {"b"}), (-90, set())])
def test_a_node_is_former_after_the_grace_and_one_interval(days: float, former: set[str]) -> None:
    manifests = history(frozenset()) + history(frozenset(), until=NOW - days * DAY, host="b")
    assert find_former_nodes(manifests, GRACE, NOW) == former


def test_deleting_the_manifests_of_former_nodes_changes_nothing_for_jobs() -> None:
    manifests = [Manifest(f"pod-{n}", "id", frozenset({f"job-{n}"}), NOW - n * 0.9 * DAY) for n in range(12)]
    former = find_former_nodes(manifests, GRACE, NOW)
    assert former == {"pod-10", "pod-11"}
    assert make_retention(*(each for each in manifests if each.host not in former)) == make_retention(*manifests)


@pytest.mark.parametrize("node", ["a", "a/b/c", "x/a/b", "b", "a/b/0", "a//", "~", "ü *", "n" * 600])
def test_similar_names_of_present_nodes_and_jobs_stay(node: str) -> None:
    def list_names(owner: str) -> list[str]:
        parts = [("counters", owner, "0"), ("roster/node", owner), ("catchup", "j", owner), ("alerts/node", owner, "j")]
        return [make_stream_name(*each) for each in parts]

    manifests = [Manifest(each, "id", frozenset({"j", f"k/{node}"}), 0) for each in (node, "a/b")]
    others = [*list_names("a/b"), make_stream_name("catchup", f"k/{node}"), f"runs/{node}", "roster/all"]
    assert group_by_former_node(list_names(node) + others, {node}, manifests) == {node: list_names(node)}


def test_record_without_a_time_is_kept() -> None:
    retention = make_retention(*history(frozenset()))
    assert not retention.is_expired(None)
    assert not retention.is_expired({})
    assert not retention.is_expired({"at": True, "finishedAt": "yesterday"})
    assert not retention.is_expired({"at": "2020-01-01T00:00:00"})
    assert retention.is_expired({"at": "2020-01-01T00:00:00Z"})


def test_the_latest_time_of_a_record_counts() -> None:
    at = datetime(2026, 1, 1, tzinfo=UTC)
    assert (
        find_latest_time({"at": at.isoformat(), "notBefore": at.timestamp() + 60, "other": 9e12}) == at.timestamp() + 60
    )


def test_manifest_round_trips_and_damage_is_rejected() -> None:
    manifest = Manifest("a", "id", frozenset({"x", "y"}), 5.0)
    assert decode_manifest(manifest.encode()) == manifest
    rows: list[dict[str, Json]] = [{}, {"names": "x", "at": 5}, {"names": [], "at": True}, {"names": []}]
    rows.append({"names": [5], "at": 5})
    for row in rows:
        assert decode_manifest(row) is None


@pytest.mark.parametrize("grace", [DAY, GRACE, 90 * DAY])
def test_a_node_keeps_enough_manifests_to_cover_the_grace(grace: float) -> None:
    manifests = [
        Manifest("a", "id", frozenset(), NOW - 60 - MANIFEST_INTERVAL * n)
        for n in range(count_manifests_to_keep(grace))
    ]
    assert Retention.from_manifests(manifests, grace, NOW).covered
    assert count_manifests_to_keep(None) > 0
