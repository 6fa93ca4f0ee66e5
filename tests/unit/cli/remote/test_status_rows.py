"""The rows of `status` and `runs` say what will really happen, and what did, in words."""

import pytest

from cronstable.cli.remote.list_status import _format_run, _format_status

SOON, LATER = "1970-01-01T00:01:00+00:00", "1970-01-01T02:00:00+00:00"


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ({}, "in 10 min"),
        ({"paused": {"until": SOON}}, "in 10 min"),
        ({"paused": {"until": LATER}}, "after the pause"),
        ({"retry": {"attempt": 1, "nextRetryAt": SOON}}, "in 1 min"),
        ({"retry": {"attempt": 1, "nextRetryAt": LATER}}, "in 10 min"),
        ({"retry": {"attempt": 1, "nextRetryAt": SOON}, "scheduled_in": None, "schedule": "@manual"}, "in 1 min"),
        ({"paused": {"until": LATER}, "scheduled_in": None, "schedule": "@manual"}, "by hand"),
    ],
)
def test_next_is_the_next_real_start(keys, text):
    assert _format_status({"name": "a", "scheduled_in": 600, **keys}, 0)[5].text == text


@pytest.mark.parametrize(
    ("keys", "by"),
    [
        ({"trigger": "catchup"}, "catchup"),
        ({"trigger": "retry", "attempt": 2}, "retry 2"),
        ({"trigger": "catchup", "attempt": 1, "started_by": "ops"}, "rerun (ops)"),
    ],
)
def test_a_repeat_is_called_a_retry_or_a_rerun(keys, by):
    assert _format_run({"outcome": "success", **keys})[4].text == by


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (137, "exit 137, killed by signal 9 (SIGKILL), perhaps out of memory; its peak was 2,048 MiB"),
        (-11, "killed by signal 11 (SIGSEGV)"),
        (3, "exit 3"),
    ],
)
def test_a_signal_is_named(code, words):
    row = {
        "outcome": "failure",
        "fail_reason": f"failsWhen=nonzeroReturn and retcode={code}",
        "resources": {"max_rss_bytes": 2**31},
    }
    assert _format_run(row)[-1].text == words
