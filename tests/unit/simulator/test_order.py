"""The simulator keeps and checks the order and the limits of admission rules."""

import json
from dataclasses import replace

import pytest

from cronstable.api import OccurrenceStatus
from cronstable.config import load
from cronstable.testing.sim import Kind, Setup, simulate
from cronstable_daemon.engine.admission.rules.occupancy import Occupancy
from cronstable_daemon.engine.admission.rules.view import View
from tests.daemons import get_plugins

pytestmark = pytest.mark.slow

RETRY = {"maximumRetries": 1, "initialDelay": 2, "maximumDelay": 5, "backoffMultiplier": 2}
POLICIES = ("Allow", "Forbid", "Queue", "Replace")
DOCUMENT = {
    "pools": {"db": {"limit": 2, "maxWaitSeconds": 20}},
    "defaults": {"pool": "db", "onFailure": {"retry": RETRY}},
    "jobs": [
        *({"name": p, "command": "true", "schedule": "*/20 * * * * * *", "concurrencyPolicy": p} for p in POLICIES),
        {"name": "report", "command": "true", "after": list(POLICIES)},
        {"name": "tidy", "command": "true", "after": [{"job": "report", "when": "always"}], "pool": None},
    ],
}


@pytest.fixture
def setup(tmp_path):
    path = tmp_path / "jobs.yaml"
    path.write_text(json.dumps(DOCUMENT))
    config = load(str(path), plugins=get_plugins(), environ={}, hostname="a", now=0.0).config
    return Setup(config.jobs, rules=config.rules, seconds=400, kinds=tuple(Kind), every=30, spell=2, run_seconds=1.5)


@pytest.mark.parametrize("backend", ["filesystem", "etcd", "kubernetes", "none"])
def test_order_and_limits_hold_under_faults(setup, backend):
    result = simulate(replace(setup, backend=backend))
    assert result.violations == ()
    assert result.counts.waited > 20


@pytest.mark.parametrize(
    ("owner", "method", "answer", "invariant"),
    [(Occupancy, "list_pool", [], "A1"), (View, "get_status", OccurrenceStatus.SUCCESS, "A2")],
)
def test_a_queue_that_ignores_pools_or_parents_is_found(setup, monkeypatch, owner, method, answer, invariant):
    monkeypatch.setattr(owner, method, lambda *_, **__: answer)
    result = simulate(replace(setup, first_only=True))
    assert [violation.invariant for violation in result.violations][:1] == [invariant]
