"""Validation names the keys that a gossip cluster cannot honour, and what would make them work."""

import json

import pytest

from cronstable.config import load
from tests.daemons import DUE, get_plugins

GOSSIP = {"listen": "0.0.0.0:8443", "tls": {"ca": "a", "cert": "b", "key": "c"}, "peers": [], "electLeader": True}
LOCAL = {"state": {"path": "/s", "topology": "single-node"}}
AUTO = {"state": {"path": "/s"}}
SHARED = {"state": {"path": "/s", "topology": "shared"}}
SCOPED = {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}
ALERT = {"alert": {"onMissed": True, "report": {"shell": {"command": "true"}}}}
NOTIFY = {"notify": {"events": ["leader_change"], "report": {"shell": {"command": "true"}}}}
STORE, LEASE, ELECT = "the same `state` store", "a backend with a lease", "`cluster.electLeader: true`"


def find(tmp_path, job, sections, cluster):
    document = {"jobs": [{"name": "j", "command": "true", "schedule": "0 2 * * *", **job}], "cluster": cluster}
    path = tmp_path / "cronstable.yaml"
    path.write_text(json.dumps(document | sections, indent=1))
    result = load(str(path), plugins=get_plugins(), environ={}, hostname="a", now=DUE)
    assert result.config is not None, result.findings
    return result.findings


@pytest.mark.parametrize(
    ("job", "sections", "cluster", "severity", "key", "remedy"),
    [
        ({}, {}, {"catchUp": {"window": 600}}, "advisory", "`catchUp`", "`onMissed`"),
        ({"command": "save $CRONSTABLE_FENCE"}, SHARED, {}, "advisory", "CRONSTABLE_FENCE", LEASE),
        ({"onlyIfLastSucceeded": True}, {}, {}, "advisory", "`onlyIfLastSucceeded`", STORE),
        ({"onlyIfLastSucceeded": True}, {"state": {"backend": "memory"}}, {}, "advisory", "`onlyIf", STORE),
        (SCOPED, LOCAL, {}, "advisory", "`concurrencyScope: cluster`", STORE),
        (SCOPED, AUTO, {}, "note", "unless `state.path` is a shared mount", STORE),
        ({"onMissed": "run-once"}, {}, {}, "note", "downtime of all nodes", STORE),
        ({"onMissed": "run-once"}, LOCAL, {}, "note", "`onMissed`", STORE),
        ({"onUnfinishedClaim": "rerun"}, {}, {}, "note", "`onUnfinishedClaim: rerun`", STORE),
        (ALERT, LOCAL, {}, "note", "`alert`", STORE),
        ({"clusterPolicy": "PreferLeader"}, {}, {"electLeader": False}, "advisory", "PreferLeader", ELECT),
        ({"onLeaseLost": "kill"}, {}, {"electLeader": False}, "advisory", "`onLeaseLost`", ELECT),
        ({}, NOTIFY, {"electLeader": False}, "advisory", "`leader_change`", ELECT),
        ({}, NOTIFY, {"distribution": "spread"}, "advisory", "`leader_change`", "`node_silence`"),
    ],
)
def test_a_key_that_needs_more_is_named_with_its_remedy(tmp_path, job, sections, cluster, severity, key, remedy):
    (finding,) = find(tmp_path, job, sections, GOSSIP | cluster)
    assert (finding.severity, key in finding.message, remedy in finding.hint) == (severity, True, True), finding
    assert finding.line > 1


def test_a_durable_runner_needs_a_shared_store(tmp_path):
    job = {"name": "j", "schedule": "0 2 * * *", "celery": {"broker": "redis://broker", "task": "a.b"}}
    assert any("follows a `celery` run" in each.message for each in find(tmp_path, {}, {"jobs": [job]}, GOSSIP))


@pytest.mark.parametrize(
    ("job", "sections", "cluster"),
    [
        ({"onlyIfLastSucceeded": True, "onMissed": "run-all", **ALERT}, SHARED | NOTIFY, GOSSIP),
        (SCOPED, SHARED, GOSSIP),
        ({"onlyIfLastSucceeded": True, "onMissed": "run-all", "clusterPolicy": "EveryNode"}, LOCAL, GOSSIP),
        ({"onlyIfLastSucceeded": True, "enabled": False}, {}, GOSSIP),
        ({"onFailure": {"retry": {"maximumRetries": 2}}, "onLeaseLost": "term"}, {}, GOSSIP),
        ({}, {"notify": {"report": NOTIFY["notify"]["report"]}}, GOSSIP | {"distribution": "spread"}),
        (
            {"command": "save $CRONSTABLE_FENCE"},
            {},
            {"backend": "filesystem", "filesystem": {"path": "/s"}, "catchUp": {}},
        ),
    ],
)
def test_keys_that_work_are_not_named(tmp_path, job, sections, cluster):
    assert list(find(tmp_path, job, sections, cluster)) == []
