"""The webhook reporter against a real HTTP server."""

import json

import pytest

pytestmark = pytest.mark.integration


def webhook(endpoint, path="/ok", **section):
    return {"report": {"webhook": {"url": {"value": endpoint.url + path}, **section}}}


def job(name, command, **more):
    return {"name": name, "command": command, "schedule": "@reboot", "captureStdout": True, **more}


def config(*jobs, **sections):
    return json.dumps({"jobs": list(jobs), **sections})


@pytest.mark.parametrize(
    ("name", "hook", "told"),
    [
        ("report-webhook-on-failure-only", "onFailure", "bad"),
        ("extra/report-webhook-on-success-only", "onSuccess", "good"),
    ],
)
def test_a_hook_fires_only_for_its_event(daemon, endpoint, case, name, hook, told):
    wanted = case(name)["expected"]
    hooks = {hook: webhook(endpoint)}
    running = daemon(config(job("good", "echo fine", **hooks), job("bad", "exit 1", **hooks)))
    endpoint.arrived()
    running.wait_for("job good: success")
    running.wait_for("job bad: failed")
    assert running.stop() == 0
    assert len(endpoint.requests) == wanted["posts"]
    assert told in json.loads(endpoint.requests[0].body)["text"]


def test_each_attempt_is_reported_and_permanent_failure_once(daemon, endpoint, case):
    wanted = case("extra/report-webhook-on-each-attempt")["expected"]
    retry = {"maximumRetries": 1, "initialDelay": 0.1, "maximumDelay": 1, "backoffMultiplier": 1}
    hooks = {
        "onFailure": {"retry": retry, **webhook(endpoint, "/ok/attempt")},
        "onPermanentFailure": webhook(endpoint, "/ok/permanent"),
    }
    running = daemon(config(job("bad", "exit 1", **hooks)))
    endpoint.arrived(1, "/ok/permanent")
    assert running.stop() == 0
    assert [request.path for request in endpoint.requests] == ["/ok/attempt"] * wanted["failures"] + [
        "/ok/permanent"
    ] * wanted["permanent"], "in the order in which it happened"


@pytest.mark.parametrize("name", ["report-webhook-json-escaping", "extra/report-webhook-json-control-bytes"])
def test_output_does_not_break_the_document(daemon, endpoint, case, name):
    wanted = case(name)
    body = wanted["input"].get("body")
    section = {} if body is None else {"body": body}
    daemon(config(job("loud", wanted["input"]["job"]["command"], onFailure=webhook(endpoint, **section))))
    (request,) = endpoint.arrived()
    document = json.loads(request.body)
    assert wanted["expected"]["body_is_valid_json"]
    if wanted["expected"].get("both_equal"):
        assert document["plain"] == document["whole"]
        assert '</script>\t"\\' in document["plain"]
    else:
        # The default body is a chat message, which has no control characters.
        assert document["text"].endswith('stdout:\na"b\\c\n```')


def test_a_template_with_invalid_json_still_sends_the_alert(daemon, endpoint, case):
    wanted = case("extra/report-webhook-json-broken-template")
    section = {"body": wanted["input"]["body"]}
    running = daemon(config(job("loud", wanted["input"]["job"]["command"], onFailure=webhook(endpoint, **section))))
    (request,) = endpoint.arrived()
    assert "Cron job 'loud' failed" in json.loads(request.body)["text"]
    for words in wanted["expected"]["log_names"]:
        running.wait_for(words)


def test_a_redirect_is_not_followed_and_no_address_is_logged(daemon, endpoint, case):
    wanted = case("extra/report-webhook-redirect-keeps-the-secret")
    path = wanted["input"]["report"]["webhook"]["path"]
    running = daemon(config(job("bad", "exit 1", onFailure=webhook(endpoint, path))), level="DEBUG")
    running.wait_for("webhook could not be told: 127.0.0.1 answers 302; redirects are not followed")
    assert running.stop() == 0
    assert len(endpoint.of("/away")) == wanted["expected"]["posts"]
    assert len(endpoint.of("/ok")) == wanted["expected"]["followed"]
    assert "sesame" not in running.text


def test_a_busy_server_is_retried(daemon, endpoint):
    running = daemon(config(job("bad", "exit 1", onFailure=webhook(endpoint, "/busy/sesame"))), level="DEBUG")
    first, second = endpoint.arrived(2)
    running.wait_for("127.0.0.1 answers 503; retrying in")
    assert running.stop() == 0
    assert first.body == second.body
    assert "sesame" not in running.text
    assert "could not be told" not in running.text


def test_a_refusal_is_an_error_at_once(daemon, endpoint):
    running = daemon(config(job("bad", "exit 1", onFailure=webhook(endpoint, "/no/sesame"))))
    running.wait_for("job bad: onFailure: webhook could not be told: 127.0.0.1 answers 403")
    assert running.stop() == 0
    assert len(endpoint.requests) == 1


def test_an_unreachable_endpoint_is_retried_and_its_url_not_logged(daemon, endpoint):
    hook = {"report": {"webhook": {"url": {"fromEnvVar": "HOOK"}}}}
    running = daemon(config(job("bad", "exit 1", onFailure=hook)), level="DEBUG", HOOK="http://127.0.0.1:1/sesame")
    running.wait_for("127.0.0.1 cannot be reached: Connection refused; retrying in")
    assert "sesame" not in running.text


def test_a_hanging_endpoint_blocks_neither_jobs_nor_reports_nor_shutdown(daemon, endpoint, case):
    wanted = case("extra/report-reporter-hang-webhook")
    hang = wanted["input"]["report"]["webhook"]
    stuck = webhook(endpoint, hang["path"], timeout=hang["timeout"])
    steady = {"name": "steady", "command": "true", "schedule": "* * * * * * *", "onSuccess": webhook(endpoint)}
    running = daemon(config(job("bad", "exit 1", onFailure=stuck), steady), may_fork=False)
    endpoint.arrived(1, "/hang")
    endpoint.arrived(3, "/ok")
    assert wanted["expected"]["other_jobs_on_time"]
    assert len(endpoint.of("/hang")) == 1, "it still hangs, and the others went on all the while"
    assert running.stop() == 0
    assert "job bad: onFailure: webhook may not have been notified: the daemon is stopping" in running.text


def cluster(directory):
    return {
        "backend": "filesystem",
        "nodeName": "node-a",
        "filesystem": {"path": str(directory / "shared"), "ttl": 5, "topology": "shared"},
    }


def subjects(endpoint):
    return [json.loads(request.body)["text"].split("\n")[0] for request in endpoint.requests]


def test_each_transition_is_reported_once(daemon, endpoint, case, tmp_path):
    wanted = case("extra/report-notify-once-per-transition")["expected"]
    running = daemon(config(cluster=cluster(tmp_path), notify=webhook(endpoint)))
    endpoint.arrived()
    assert running.stop() == 0
    assert subjects(endpoint) == [f"node node-a {words}" for words in wanted["subjects"]]


def test_a_reload_that_ends_the_election_is_reported(daemon, endpoint, tmp_path):
    running = daemon(config(cluster=cluster(tmp_path), notify=webhook(endpoint)))
    endpoint.arrived()
    running.reload(config(notify=webhook(endpoint)))
    endpoint.arrived(3)
    assert running.stop() == 0
    assert subjects(endpoint) == [
        "node node-a became the leader",
        "node node-a has lost contact with the cluster",
        "node node-a is no longer the leader",
    ]
