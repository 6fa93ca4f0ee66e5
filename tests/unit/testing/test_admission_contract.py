"""The contract for admission rules accepts the guide's rule, and catches every planted bug."""

import random
import time
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

import pytest

from cronstable.api import Admission, OccurrenceStatus, RuleScope
from cronstable.testing import admission
from cronstable.testing.admission import load_rule
from cronstable.testing.admission_contract import AdmissionRuleContract, RuleHarness
from cronstable.testing.clock import run_virtual
from cronstable.testing.kit import violations
from tests.rule_plugins import read_guide, use_factory, use_guide

CONFIG = "jobs:\n" + "".join(f"  - {{name: {name}, command: x, schedule: '@daily', gate: x}}\n" for name in "abc")
PENDING = OccurrenceStatus.PENDING
CALLS = count()


def wait_for_first(request, view):
    at = request.scheduled_at or 0
    return Admission.wait("waits") if any(view.get_status(job, at) is PENDING for job in "ab") else Admission.start()


def queue_for_parent(request, view):
    return Admission.wait("waits", pool="p") if view.list_active("a") else Admission.start()


def wait_for_ended(request, view):
    return Admission.wait("waits") if view.get_status("a", 0) is OccurrenceStatus.FAILURE else Admission.start()


def start_after(action):
    return lambda request, view: (action(view), Admission.start())[1]


PLANTED = {
    "no answer": (lambda *_: None, "well_formed", "decide returned None"),
    "fails without a time": (
        lambda request, _: Admission.skip(f"{request.scheduled_at + 1}"),
        "well_formed",
        "TypeErr",
    ),
    "no reason": (lambda *_: Admission.skip(""), "well_formed", "no reason"),
    "two lines": (lambda *_: Admission.skip("a\nb"), "well_formed", "one printable line"),
    "long reason": (lambda *_: Admission.skip("a" * 301), "well_formed", "cut off"),
    "other pool": (lambda *_: Admission.wait("full", pool="q"), "well_formed", "outside the scope"),
    "no time to wait": (lambda *_: Admission.wait("full", timeout=0), "well_formed", "the timeout is 0"),
    "busy loop": (lambda _, view: Admission.wait("soon", ask_at=view.now), "well_formed", "not ahead"),
    "reads another job": (start_after(lambda view: view.list_active("c")), "scope_declares", "list_active('c')"),
    "reads another pool": (start_after(lambda view: view.list_pool("a")), "scope_declares", "list_pool('a')"),
    "counts": (lambda *_: Admission.skip(f"call {next(CALLS)}"), "same_scopes", "earlier calls"),
    "clock": (start_after(lambda _: time.time()), "no_clock", "calls time"),
    "date": (start_after(lambda _: datetime.now(UTC)), "no_clock", "datetime.now"),
    "dice": (start_after(lambda _: random.random()), "no_clock", "Random.random"),
    "file": (start_after(lambda _: Path(__file__).exists()), "no_clock", "stat"),
    "waits for nothing": (lambda *_: Admission.wait("later"), "can_end", "nothing would end"),
    "waits for an ended parent": (wait_for_ended, "can_end", "nothing would end"),
    "blocks the queue": (queue_for_parent, "joins_the_queue", "an empty pool"),
    "stops reading": (wait_for_first, "every_status", "without reading [('get_status', 'b'"),
}


class Rule:
    def __init__(self, decide, limit=2):
        self.decide, self.limit = decide, limit

    def get_scope(self, job):
        return RuleScope(("a", "b"), "p", self.limit) if job.name == "c" else None


def keep(monkeypatch, plugins):
    monkeypatch.setattr(admission, "load_installed", lambda _: plugins)


@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_caught(bug, monkeypatch):
    decide, test, words = PLANTED[bug]
    keep(monkeypatch, use_factory(monkeypatch, lambda _: Rule(decide)))
    (name,) = [name for name in AdmissionRuleContract.kit_tests() if test in name]
    with pytest.raises((AssertionError, TypeError)) as caught:
        run_virtual(lambda: getattr(AdmissionRuleContract(), name)(RuleHarness("gate", CONFIG)))
    assert words in f"{caught.typename}: {caught.value}"


def test_a_scope_that_differs_between_loads_is_caught(monkeypatch):
    keep(monkeypatch, use_factory(monkeypatch, lambda _: Rule(lambda *_: Admission.start(), 1 + next(CALLS))))
    (error,) = violations(AdmissionRuleContract, lambda: RuleHarness("gate", CONFIG)).values()
    assert "different scopes" in error


@pytest.mark.parametrize(
    ("name", "config", "words"),
    [
        ("other", CONFIG, "no installed plugin provides"),
        ("gate", "jobs: []", "no job"),
        ("gate", "job: 1", "unknown key"),
    ],
)
def test_a_harness_that_would_test_nothing_is_refused(monkeypatch, name, config, words):
    use_factory(monkeypatch, lambda _: Rule(None))
    with pytest.raises(ValueError, match=words):
        load_rule(name, config)


def test_the_rule_of_the_guide_has_thirty_lines_and_passes_the_tests_of_the_guide(monkeypatch):
    plugin, tests = read_guide()
    assert len(plugin.splitlines()) <= 30
    keep(monkeypatch, use_guide(monkeypatch))
    page = {}
    exec(tests, page)
    assert violations(page["TestContract"], lambda: RuleHarness("not-while", page["CONFIG"])) == {}
    page["test_it_waits_for_the_backup"]()
    with pytest.raises(ValueError, match=r"yaml:4:\d+  jobs\[1\].notWhile  unknown job `restore`; name another job"):
        load_rule("not-while", page["CONFIG"].replace("notWhile: backup", "notWhile: restore"))
