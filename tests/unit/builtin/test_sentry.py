"""Sentry events and the validation of the ``sentry`` section."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from cronstable.api import HttpResponse
from cronstable.messages.variables import template_variables
from cronstable.model.job import Json
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, Report
from cronstable.plugin.errors import InvalidSettings, NotDelivered
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin import sentry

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


@pytest.mark.parametrize(
    ("status", "headers", "retry", "pause"),
    [
        (200, {}, None, 0),
        (200, {"X-Sentry-Rate-Limits": "900:transaction:key"}, None, 0),
        (200, {"X-Sentry-Rate-Limits": "900:transaction:key, 300:default;error:project"}, None, 300),
        (400, {}, False, 0),
        (401, {}, False, 0),
        (403, {}, False, 0),
        (413, {}, False, 0),
        (429, {}, True, 60),
        (429, {"Retry-After": "7"}, True, 7),
        (429, {"Retry-After": "Fri, 15 Jan 2027 08:10:00 GMT"}, True, 600),
        (429, {"Retry-After": "7", "X-Sentry-Rate-Limits": "2700::organization"}, True, 2700),
        (500, {}, True, 0),
        (503, {"Retry-After": "120"}, True, 120),
    ],
)
def test_refusals_and_pauses_are_respected(monkeypatch, make_report, status, headers, retry, pause) -> None:
    clock, times = VirtualClock(), []

    async def answer(*args, **options):
        times.append(clock.now().wall)
        return HttpResponse(status, {name.lower(): value for name, value in headers.items()}, b"")

    async def send():
        host = FakeHost(clock, http=SimpleNamespace(request=answer))
        # The host creates a new notifier after each idle period.
        notifier = sentry.make(sentry.parse({"dsn": {"value": "http://sesame@127.0.0.1:1/1"}}), host)
        try:
            await notifier.send(make_report())
        except NotDelivered as error:
            return error.retry, error.after
        return None, None

    async def main():
        assert await send() == (retry, pause if retry and pause else None)
        if pause:
            clock.advance(pause - 1)
            assert await send() == (True, 1)
            clock.advance(1)
        await send()

    monkeypatch.setattr(sentry, "_paused_until", {})
    run_virtual(main)
    assert times == [times[0], times[0] + pause]
