"""Validation warns of a ``Forbid`` job only if a load balancer can overlap it."""

import json

import pytest

from cronstable.config import load
from tests.daemons import DUE, get_plugins

SITE = {
    "cluster": {"backend": "filesystem", "filesystem": {"path": "/l"}},
    "state": {"path": "/s", "topology": "shared"},
    "web": {"listen": ["http://*:8080"]},
    "defaults": {"concurrencyPolicy": "Forbid"},
}


def with_token(**keys):
    return {"web": SITE["web"] | {"authTokens": [{"value": "x", "scopes": ["start"], **keys}]}}


@pytest.mark.parametrize(
    ("job", "sections", "remedy"),
    [
        ({}, {}, "add `concurrencyScope: cluster`, or"),
        ({}, {"state": None}, "and a shared `state` store"),
        ({}, with_token(jobs=["mig*"]), "cluster"),
        ({}, {"web": {"listen": ["http://127.0.0.1:80"], "publicUrl": "https://cron.example.com"}}, "cluster"),
        ({}, {"web": {"listen": ["http://127.0.0.1:80", "unix:///run/c"]}}, None),
        ({}, {"web": None}, None),
        ({}, {"cluster": None}, None),
        ({}, with_token(jobs=["other"]), None),
        ({}, with_token(scopes=["view"]), None),
        ({}, {"defaults": {"concurrencyPolicy": "Forbid", "concurrencyScope": "node"}}, None),
        ({"concurrencyScope": "cluster"}, {}, None),
        ({"concurrencyPolicy": "Allow"}, {}, None),
        ({"clusterPolicy": "EveryNode"}, {}, None),
        ({}, {"defaults": {"concurrencyPolicy": "Replace"}}, "add `concurrencyScope: cluster`, or"),
        ({"concurrencyPolicy": "Queue"}, {}, None),
        ({"enabled": False}, {}, None),
    ],
)
def test_one_advisory_names_the_remedy(tmp_path, job, sections, remedy):
    jobs = [{"name": f"migrate-{n}", "command": f"migrate {n}", "schedule": "@manual", **job} for n in range(3)]
    document = {key: value for key, value in (SITE | sections).items() if value}
    (path := tmp_path / "cronstable.yaml").write_text(json.dumps(document | {"jobs": jobs}))
    result = load(str(path), plugins=get_plugins(), environ={}, hostname="a", now=DUE)
    assert result.config is not None, result.findings
    found = [each for each in result.findings if "load balancer" in each.message]
    assert [(each.severity, remedy in each.hint) for each in found] == ([("advisory", True)] if remedy else [])
