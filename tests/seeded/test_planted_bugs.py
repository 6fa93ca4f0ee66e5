"""Each judge of pools and parents finds a bug that is planted in the daemon."""

from dataclasses import replace

import pytest

from cronstable.api import Admission, OccurrenceStatus
from cronstable_daemon.engine.admission.lookups import StatusLookups
from cronstable_daemon.engine.admission.rules import queue as line
from cronstable_daemon.engine.admission.rules.occupancy import Occupancy
from cronstable_daemon.engine.admission.rules.view import View
from cronstable_daemon.engine.claims.rules.waits import WaitTracker
from tests.seeded.draw import Mix, draw_plan
from tests.seeded.run import run_plan

pytestmark = pytest.mark.endurance

_ENTER, _SKIP, _STATUS = line.AdmissionQueue.enter, Admission.skip, View.get_status


def _enter_first(self, waiter):
    _ENTER(self, waiter)
    waiter.rank = (-waiter.rank[0], *waiter.rank[1:])


def _take_for(true, false):
    return lambda *arguments: false if (status := _STATUS(*arguments)) is true else status


BUGS = {
    "pool-exceeded": ("log", "stop", Occupancy, "set_logged", lambda *_: []),
    "passed-in-queue": ("single", "none", line.AdmissionQueue, "enter", _enter_first),
    "waited-too-long": ("single", "none", line, "_check_deadlines", lambda *_: None),
    "child-too-early": (
        "single",
        "none",
        View,
        "get_status",
        _take_for(*map(OccurrenceStatus, ("failure", "success"))),
    ),
    "skip-untrue": ("single", "none", StatusLookups, "is_open", lambda *_: False),
    "alert-per-descendant": ("single", "none", Admission, "skip", lambda why, **_: replace(_SKIP(why), missed=True)),
    "idle-wait": ("single", "none", line.AdmissionQueue, "_mark_head", lambda *_: None),
    "wait-lost": ("log", "kill", WaitTracker, "_load", lambda *_: None),
}
"""By the finding: the set-up, the fault, and what is replaced."""


@pytest.mark.parametrize("kind", BUGS)
def test_a_planted_bug_is_found(kind, monkeypatch):
    setup, fault, *bug = BUGS[kind]
    monkeypatch.setattr(*bug)
    runs = (run_plan(draw_plan(seed, [fault], Mix("graph", "faults", setup)))[1] for seed in range(20))
    assert any(each.kind == kind and not each.excuse for findings in runs for each in findings)
