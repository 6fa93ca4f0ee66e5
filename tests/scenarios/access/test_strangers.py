"""A caller from another machine, on nodes without a token, gets the state and no command or output."""

import json
from pathlib import Path
from typing import NotRequired, TypedDict

import anyio
import pytest

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable.testing.clock import run_virtual
from cronstable_daemon.builtin.web.documents.runs import describe_run
from cronstable_daemon.builtin.web.limits.details import has_details, hide_details
from cronstable_daemon.builtin.web.server.route_rights import STATE_PATHS
from cronstable_daemon.http_api.cluster import ClusterJson
from cronstable_daemon.http_api.jobs import JobJson, StatusJson
from cronstable_daemon.http_api.runs import DecisionJson, RunJson
from cronstable_daemon.http_api.stand_ins import HIDDEN
from cronstable_daemon.http_api.strangers import Public
from cronstable_daemon.http_api.summary import ConditionJson
from cronstable_daemon.http_api.trends import ActivityJson
from tests.daemons import virtual
from tests.scenarios.access.sites import SITES, StoreSite
from tests.scenarios.access.stranger_story import JOBS, MARK, STRANGER, play, script

RELEASED = Path(__file__).parents[2] / "compatibility" / "release_3_0" / "strangers.json"
ADDED = {
    *("word", "explanation", "explanation (hidden)", "short_explanation", "late_at", "late_text"),
    "cronstable_nodes_muted_until_timestamp_seconds",
    "/schedule/next",
    *("noTokens", "majority", "stopped"),
}
"""The fields, metrics and routes that strangers get on purpose, and did not get from 3.0."""
MONITORED = {
    "/cluster": """enabled backend node_name job_set_id cluster_size quorum elect_leader distribution conflict
        conflict_names size_conflict conflicting_sizes policy_conflict conflicting_policies candidates_truncated quorate
        leader is_leader peers lease""",
    "/cluster peers": "host status node_name job_set_id last_seen last_error mismatch_streak",
    "/cluster lease": "identity holder fence expiry",
    "/fleet": "enabled nodes",
    "/fleet nodes": "node_name jobs node_stats",
    "/fleet nodes jobs JOB": "running enabled scheduled_in last",
    "/job-set-id": "job_set_id",
    "/jobs": "name clusterPolicy",
    "/metrics as text": "cronstable_cluster_quorate cronstable_cluster_is_leader cronstable_cluster_size",
    "/node resources": "cpu_percent memory_percent",
}
"""What the probes of a cluster read without a token."""


@pytest.fixture(scope="module")
def walks():
    return [run_virtual(lambda kind=kind: play(kind)) for kind in SITES]


def list_pairs(*lists):
    return {(place, name) for shown in lists for place, names in shown.items() for name in names}


def test_another_machine_reads_the_state_and_nothing_else(walks):
    for walk in walks:
        answered = {place.split()[0] for place in walk.shown} | {"/openapi.json"}
        assert answered == STATE_PATHS | {"/whoami", "/healthz", "/readyz", "errors"}
        assert not answered & walk.refused
        assert walk.marked >= {"/jobs", "/jobs/{name}", "/jobs/{name}/runs", "/runs", "/audit", "/audit/to-repair"}
        assert "/summary" in walk.marked


def test_a_stranger_gets_what_the_release_gave_and_no_more(walks):
    released = list_pairs(json.loads(RELEASED.read_text()))
    shown = list_pairs(*(walk.shown for walk in walks))
    assert {(place, name) for place, name in shown - released if not ADDED & {name, *place.split()}} == set()
    assert released - shown == set()


def test_a_stranger_gets_all_that_probes_need(walks):
    needed = list_pairs({place: names.split() for place, names in MONITORED.items()})
    assert needed - list_pairs(*(walk.shown for walk in walks)) == set()


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (JobJson, {"clusterOwner": "a"}),
        (ClusterJson, {"lease": dict.fromkeys(("name", "namespace", "electionName", "leaseId", "path"), "x")}),
    ],
)
def test_a_stranger_gets_what_probes_need_of_other_clusters(kind, value):
    assert hide_details(value, kind) == value


class Part(TypedDict):
    old: Public[int]
    new: int


class Whole(TypedDict):
    parts: NotRequired[Public[dict[str, list[Part | None]]]]


@pytest.mark.parametrize(
    ("kind", "value", "shown"),
    [
        (Whole, {"parts": {"new": [{"old": 1, "new": 2}, None]}, "other": 3}, {"parts": {"new": [{"old": 1}, None]}}),
        (DecisionJson, {"evidence": {"leader": "a", "new": MARK}}, {"evidence": {"leader": "a"}}),
        (ConditionJson, {"reason": "new", "message": MARK}, {"reason": "new", "message": f"new {HIDDEN}"}),
    ],
)
def test_what_is_new_is_private(kind, value, shown):
    assert has_details(kind)
    assert hide_details(value, kind) == shown


@pytest.mark.parametrize("kind", [StatusJson, ActivityJson])
def test_strangers_share_the_large_cached_answers(kind):
    assert not has_details(kind), "each request would decode the whole answer"


@virtual
async def test_a_stream_ends_when_a_reload_closes_the_port():
    async with StoreSite(JOBS[-1], tokens={}).running() as site:
        site.web = {"anonymousScopes": ["view"]}
        site.script = script
        node, _ = await site.start_all()
        await site.wait_until(5)
        streams = [await site.ask(node, None, path, wait=1, peer=STRANGER) for path in ("/events", "/jobs/params/logs")]
        assert MARK in streams[1].text
        site.web = {}
        await node.reload(JOBS[-1])
        await anyio.sleep(1)
        assert [each.is_over for each in streams] == [True, True]


@pytest.mark.parametrize(
    ("reason", "is_shown", "short"),
    [
        ("failsWhen=nonzeroReturn and retcode=3", True, "exit 3"),
        ("failsWhen=nonzeroReturn and retcode=-100 (executionTimeout of 5 s expired)", True, "timed out after 5 s"),
        ("executionTimeout of 5 s expired; zebra may go on", False, "timed out after 5 s"),
        ("failsWhen=nonzeroReturn and retcode=1 (task 7 raised zebra)", False, None),
        ("https://zebra answered 500", False, None),
        ("used more than 64 MiB of memory", False, None),
        ("launch failed: zebra", False, "could not start"),
        ("lost: zebra", False, "lost"),
    ],
)
def test_only_the_daemons_own_words_about_a_failure_are_shown(reason, is_shown, short):
    whole = describe_run(RunRecord(RunKey("id", "job", 0), Outcome.FAILURE, 1, 0, 1, 1, reason, handle=MARK))
    run = hide_details(whole, RunJson)
    assert MARK not in json.dumps(run)
    for field in ("fail_reason", "fail_text", "explanation"):
        assert run[field] == (whole[field] if is_shown else HIDDEN)
    assert (run["word"], run.get("short_explanation")) == ("failed", short)
