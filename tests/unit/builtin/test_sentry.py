"""Sentry events and the validation of the ``sentry`` section."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cronstable.builtin import sentry
from cronstable.model.job import Json
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, Report
from cronstable.plugin.errors import InvalidSettings
from cronstable.plugin.variables import template_variables
from cronstable.testing.host import FakeHost

DSN: Json = {"value": "https://sesame@sentry.example.org/1"}


def event(host: FakeHost, message: Report | LeaderChange, **section: Json) -> dict[str, object]:
    notifier = sentry.make(sentry.parse({"dsn": DSN, **section}), host)
    assert isinstance(notifier, sentry.Sentry)
    return dict(notifier.build_event(template_variables(message, {"HOSTNAME": "box"})))


def test_an_event_of_the_cluster_is_one_issue_per_node(fake_host: FakeHost) -> None:
    found = event(fake_host, LeaderChange("node-a", True, "node-a", 0.0, "elected at start", "host-1"))
    assert found["fingerprint"] == ["cronstable", "leader_change", "node-a"]
    assert str(found["message"]).startswith("node node-a became the leader")
    assert found["server_name"] == "host-1"


def test_a_failing_template_does_not_affect_the_others(fake_host: FakeHost, make_report: Callable[..., Report]) -> None:
    found = event(
        fake_host,
        make_report(stderr="disk full"),
        body="{{ name }}: {{ stderr }}",
        extra={"bad": "{{ 1 // 0 }}", "good": "{{ host }}"},
    )
    assert found["message"] == "backup: disk full"
    extra = found["extra"]
    assert isinstance(extra, dict)
    assert (extra["bad"], extra["good"]) == ("", "host-1")
    assert fake_host.logged("job backup: the template `extra.bad` failed")


@pytest.mark.parametrize("dsn", [None, {}, {"value": None}])
def test_sentry_is_off_without_a_dsn(dsn: Json) -> None:
    assert sentry.parse({"dsn": dsn}) is None


def test_mistakes_are_findings_with_their_paths(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(InvalidSettings) as raised:
        sentry.parse({"dsn": DSN, "fingerprint": ["a", "{{"], "extra": {"a.b": "{% if %}"}, "body": "{{"})
    assert [p.path for p in raised.value.problems] == [("body",), ("fingerprint", 1), ("extra", "a.b")]
    monkeypatch.setattr(sentry, "find_spec", lambda name: None)
    with pytest.raises(InvalidSettings) as raised:
        sentry.parse({"dsn": DSN})
    (problem,) = raised.value.problems
    assert problem.hint == "install it with: pip install 'cronstable[sentry]>=2.1'"
    assert sentry.parse({"dsn": None}) is None, "without a DSN the SDK is not missed"


def test_settings_do_not_show_the_dsn() -> None:
    assert "sesame" not in repr(sentry.parse({"dsn": DSN}))


@pytest.mark.parametrize(("name", "level"), [("node_silence", "error"), ("node_recovery", "info")])
def test_the_end_of_a_nodes_problem_is_only_information(fake_host: FakeHost, name, level) -> None:
    found = event(fake_host, HealthChange(name, "node-a", 0.0, "", "host-1"))
    assert (found["level"], found["fingerprint"]) == (level, ["cronstable", name, "node-a"])
