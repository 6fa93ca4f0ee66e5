"""Each job has its own incident in a paging service, and logins are reused."""

import json
from datetime import UTC

import pytest
from cronstable_notify_apprise import services

from cronstable.api import Job, JobOptions, LeaderChange, Outcome, Report, RunKey, RunRecord, Schedule

pytestmark = pytest.mark.filterwarnings("ignore:.imghdr. is deprecated:DeprecationWarning")

MATRIX = "matrix://bot:sesame@127.0.0.1/#ops"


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
