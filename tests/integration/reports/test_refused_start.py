"""A daemon whose start is refused sends one message, through a destination that it could read."""

import json
import os

import pytest

from tests.integration.daemon import DEADLINE, Daemon
from tests.integration.forks import run_forked

pytestmark = pytest.mark.integration

JOBS = "jobs:\n  - {name: job, command: x, schedule: '@daily'}\n"
BAD_STATE = "state: {paht: /x}\n"


@pytest.fixture
def refuse(tmp_path, endpoint):
    """Start a daemon that must exit with 1, and return the paths of the new requests. `<a>` is a report to /a."""

    def refuse(text, *arguments, **variables):
        for path in ("ok/first", "ok/second", "no/broken", "busy/once"):
            hook = f"report: {{webhook: {{url: {{value: '{endpoint.url}/{path}'}}}}}}"
            text = text.replace(f"<{path.partition('/')[2]}>", hook)
        (tmp_path / "c.yaml").write_text(text)
        before = len(endpoint.requests)
        env = os.environ | {"STATE_DIRECTORY": str(tmp_path), "TMPDIR": str(tmp_path)} | variables
        code, output = run_forked(["-c", tmp_path / "c.yaml", *arguments], env=env, timeout=DEADLINE)
        assert (code, "Traceback" in output, endpoint.url in output) == (1, False, False), output
        return [request.path.rpartition("/")[2] for request in endpoint.requests[before:]]

    return refuse


@pytest.mark.parametrize(
    ("text", "paths"),
    [
        ("notify: {<first>}\nsharedDefaults: {alert: {<second>}}\n" + BAD_STATE, ["first"]),
        (
            "notify: {events: [node_silence], <second>}\njobs:\n  - name: 'a\nsharedDefaults:\n  alert: {<first>}\n",
            ["first"],
        ),
        ("sharedDefaults: {alert: {<broken>}}\ndefaults: {alert: {<second>}}\njobs: [", ["broken", "second"]),
        ("notify: {report: {webhook: {url: {fromFile: gone}}}}\njobs: [{name: a, onFailure: {<first>}}]", ["first"]),
        ("sharedDefaults:\n timezone: UTC\n  tags: []\n  alert:\n    # why\n    <first>\n  utc: [\n" + JOBS, ["first"]),
        ("defaults: {alert: {enabled: false, <first>}}\n" + JOBS + BAD_STATE, []),
    ],
    ids=["notify", "syntax-error", "next-destination", "invalid-job", "beside-the-alert", "off"],
)
def test_the_best_destination_that_works_gets_the_errors(refuse, endpoint, text, paths):
    assert refuse(text) == paths
    for request in endpoint.requests:
        assert "does not start, and runs no job" in (message := json.loads(request.body)["text"])
        assert "c.yaml:" in message


def test_further_tries_send_nothing_until_the_errors_change_or_a_start_succeeds(refuse, tmp_path, monkeypatch):
    text = "sharedDefaults: {alert: {<once>}}\n" + JOBS + BAD_STATE
    assert [refuse(text, "--keep-going") for _ in range(3)] == [["once"], ["once"], []], "the first answer is a 503"
    assert refuse(text + "web: 1\n", "--validate-config") == []
    assert refuse(text + "web: 1\n") == ["once"]
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    with Daemon(tmp_path, may_fork=True) as daemon:
        daemon.config = tmp_path / "c.yaml"
        daemon.start(JOBS, "--keep-going").stop()
    assert refuse(text + "web: 1\n") == ["once"]


def test_errors_that_leave_no_job_refuse_the_start_before_it_has_a_deployment(refuse, tmp_path):
    text = "defaults: {alert: {<first>}}\n" + JOBS.replace("schedule", "shedule")
    assert [refuse(text, "--keep-going") for _ in range(2)] == [["first"], []]
    assert not (tmp_path / "state").exists()


def test_a_daemon_without_a_writable_state_directory_sends_once_too(refuse):
    text = "sharedDefaults: {alert: {<first>}}\n" + BAD_STATE
    assert [refuse(text, STATE_DIRECTORY=os.devnull) for _ in range(2)] == [["first"], []]
