"""Each job has its own incident in a paging service, and logins are reused."""

import json
import logging
from dataclasses import replace
from datetime import UTC

import pytest
from apprise import URLBase
from cronstable_notify_apprise import services

from cronstable.api import (
    Alert,
    HealthChange,
    Job,
    JobOptions,
    LeaderChange,
    Outcome,
    QuorumLoss,
    Report,
    RunKey,
    RunRecord,
    Schedule,
)

pytestmark = pytest.mark.filterwarnings("ignore:.imghdr. is deprecated:DeprecationWarning")

MATRIX = "matrix://bot:sesame@127.0.0.1/#ops"


@pytest.fixture(autouse=True)
def no_throttle(monkeypatch):
    """Apprise would sleep between two messages to one service."""
    monkeypatch.setattr(URLBase, "throttle", lambda *args, **kwargs: None)


def report(name, event="onFailure"):
    job = Job(name, "true", Schedule.parse("@daily", job_name=name, zone=UTC), JobOptions())
    return Report(event, job, RunRecord(RunKey("r", name, None), Outcome.FAILURE, 1, 0.0, 1.0, 1.0))


@pytest.mark.parametrize(
    ("url", "key", "closing"),
    [
        ("pagerduty://sesame@sesame", "dedup_key", '"event_action": "resolve"'),
        ("splunk://team@abc123", "entity_id", '"message_type": "RECOVERY"'),
        ("pagertree://int_sesamesesame", "id", '"event_type": "resolve"'),
        ("signl4://sesame", "X-S4-ExternalID", '"X-S4-Status": "resolved"'),
        ("opsgenie://abc123/", "alias", "/cronstable%2Fjob%2Fcleanup/close?identifierType=alias"),
        ("jira://abc123/", "alias", "/cronstable%2Fjob%2Fcleanup/close?identifierType=alias"),
    ],
)
def test_a_recovery_on_another_node_closes_only_its_own_incident(open_sender, network, url, key, closing):
    send = open_sender(url)
    assert [send(report(name)) for name in ("backup", "cleanup", "backup")] == [None] * 3
    services._idle_sessions.clear()
    assert send(report("cleanup", "onSuccess")) is None
    *opened, closed = network.requests
    first, second, third = (json.loads(request.body)[key] for request in opened)
    assert first == third != second
    assert [closing in f"{request.url} {request.body}" for request in network.requests] == [False] * 3 + [True]
    assert json.loads(closed.body).get(key, second) == second


def test_a_key_in_the_url_is_a_prefix_and_its_action_is_kept(open_sender, network):
    assert open_sender("pagerduty://sesame@sesame?dedup=live&action=trigger")(report("pay", "onSuccess")) is None
    body = json.loads(network.requests[0].body)
    assert (body["dedup_key"], body["event_action"]) == ("live/job/pay", "trigger")


@pytest.mark.parametrize(
    ("problem", "end", "key"),
    [
        (QuorumLoss("a", 0.0), "quorum_recovery", "quorum"),
        (HealthChange("state_store_failure", "a", 0.0), "state_store_recovery", "state_store"),
        (HealthChange("node_silence", "a", 0.0, host="b"), "node_recovery", "node"),
    ],
)
def test_the_end_of_a_nodes_problem_closes_its_incident(open_sender, network, problem, end, key):
    send = open_sender("pagerduty://sesame@sesame")
    assert (send(problem), send(HealthChange(end, "a", 1.0, host="c"))) == (None, None)
    bodies = [json.loads(request.body) for request in network.requests]
    assert [body["event_action"] for body in bodies] == ["trigger", "resolve"]
    assert {body["dedup_key"] for body in bodies} == {f"cronstable/node/a/{key}"}


UUID = "ab12cd34-ab12-4c5d-8e9f-0123456789ab"
RECOVERY = replace(report("pay", "onSuccess"), alert=Alert("recovered", 1, 0.0))
PAGERS = [
    ("pagerduty://sesame@sesame", "trigger", '"resolve"'),
    ("splunk://team@abc123", "critical", '"RECOVERY"'),
    ("pagertree://int_sesamesesame", "create", '"resolve"'),
    ("signl4://sesame", "trigger", '"resolved"'),
    ("opsgenie://abc123/", "new", "/close?"),
    ("jira://abc123/", "new", "/close?"),
    (f"goalert://127.0.0.1/{UUID}", "trigger", '"close"'),
    ("ilert://il1apisesamesesame", "trigger", '"RESOLVE"'),
    ("squadcast://sesamesesame", "trigger", '"resolve"'),
    ("firehydrant://sesamesesame", "trigger", '"CLOSED"'),
    ("incidentio://01SESAME/sesamesesame", "trigger", '"resolved"'),
    ("opsimate://sesame@127.0.0.1", "trigger", "resolve"),
]


@pytest.mark.parametrize(("url", "action", "closing"), PAGERS)
def test_closing_reaches_the_paging_service_and_no_chat(open_sender, network, url, action, closing):
    send = open_sender(url, "json://127.0.0.1/chat")
    assert send(report("pay")) is None
    assert [answer and answer.rpartition(") ")[2] for answer in send.close(RECOVERY)] == [
        "has closed the incident",
        None,
    ]
    opened, closed = (f"{each.url} {each.body}" for each in network.requests if "/chat" not in each.url)
    assert (closing in opened, closing in closed, network.count("/chat")) == (False, True, 1)
    assert "/job/pay" in closed.replace("%2F", "/")


@pytest.mark.parametrize(("url", "action", "closing"), PAGERS)
def test_a_url_that_always_opens_gets_no_recovery_but_a_sample_is_closed(open_sender, network, url, action, closing):
    send = open_sender(f"{url}?action={action}")
    assert (send(RECOVERY), send.close(RECOVERY), network.requests) == (None, [None], [])
    send.close(report("cronstable-test-alert"))
    assert send(report("pay")) is None
    assert [closing in f"{each.url} {each.body}" for each in network.requests] == [True, False]


@pytest.mark.parametrize("url", [f"spike://{'a1' * 16}", "betterstack://sesamesesame", f"xmatters://me:pw@acme/{UUID}"])
def test_a_service_that_cannot_close_gets_no_incident_for_good_news(open_sender, network, url):
    send = open_sender(url)
    for message in (report("pay"), RECOVERY, report("pay", "onSuccess"), HealthChange("node_recovery", "a", 0.0)):
        assert send(message) is None
    assert send.close(RECOVERY)[0].endswith("cannot close an incident; close it by hand")
    assert len(network.requests) == 1


def test_a_change_of_leader_reaches_opsgenie(open_sender, network):
    assert open_sender("opsgenie://abc123/")(LeaderChange("a", True, "a", 0.0)) is None
    assert len(network.requests) == 1


def test_a_login_is_reused_until_it_expires(open_sender, network):
    assert [open_sender(MATRIX)(report(f"job{n}")) for n in range(8)] == [None] * 8
    assert (network.count("/login"), network.count("/send/")) == (1, 8)
    network.answers = {"/send/": [401]}
    assert open_sender(MATRIX)(report("job")).retry
    assert open_sender(MATRIX)(report("job")) is None
    assert network.count("/login") == 2


@pytest.mark.parametrize("cause", ["expired", "crashed", "too many logins"])
def test_a_dropped_login_ends_within_the_delivery(open_sender, network, monkeypatch, caplog, cause):
    """Otherwise the garbage collector would log out, which blocks the event loop and logs the server's answer."""
    caplog.set_level(logging.DEBUG, "apprise")
    send = open_sender(MATRIX)
    assert send(report("job")) is None
    if cause == "too many logins":
        monkeypatch.setattr(services, "_MAX_SESSIONS", 1)
        send = open_sender("json://127.0.0.1/chat")
    elif cause == "expired":
        network.answers = {"/send/": [401]}
    else:
        monkeypatch.setattr(services, "compose", lambda *args: {}["missing"])
    # The error's traceback stays alive here, as it does while the host waits to retry.
    error = send(report("job"))
    assert (error is None, network.count("/logout"), caplog.messages) == (cause == "too many logins", 1, [])


@pytest.mark.parametrize(
    ("url", "expected"),
    [("pagerduty://sesame@sesame", True), ("opsgenie://abc123/", True), (MATRIX, False), ("no URL", False)],
)
def test_only_a_paging_service_needs_one_message_for_each_job(url, expected):
    assert services.is_pager(url) is expected
