"""The requests that Apprise builds, retries, and keeping URLs out of errors and logs."""

import json
import logging
import re
from dataclasses import replace
from datetime import UTC
from urllib.parse import parse_qs

import pytest
import requests
from apprise import Apprise
from cronstable_notify_apprise.settings import parse
from cronstable_notify_apprise.text import compose

from cronstable.api import (
    Alert,
    AlertGroup,
    InvalidSettings,
    Job,
    JobOptions,
    LeaderChange,
    Outcome,
    QuorumLoss,
    Report,
    RunKey,
    RunRecord,
    Schedule,
    template_variables,
)

# Apprise imports this module to see whether it exists.
pytestmark = pytest.mark.filterwarnings("ignore:.imghdr. is deprecated:DeprecationWarning")

SLACK = "slack://T1/B2/sesame"
DISCORD = "discord://1234567890/sesamesesame"
TELEGRAM = "tgram://123456789:sesame/1234"
TEAMS = "workflows://127.0.0.1/abc/sesame"
MATTERMOST = "mmost://127.0.0.1/sesame"
PAGERDUTY = "pagerduty://sesame@sesame"
PUSHOVER = "pover://user@sesame"
ZULIP = "zulip://bot@org/" + "a" * 32
JSON = "json://127.0.0.1/sesame"
CHATS = [SLACK, DISCORD, TELEGRAM, TEAMS, MATTERMOST, ZULIP]


def saying(text):
    return QuorumLoss("node-a", 0.0, text)


def list_strings(value):
    if isinstance(value, dict | list):
        return [s for item in (value.values() if isinstance(value, dict) else value) for s in list_strings(item)]
    return [value] if isinstance(value, str) else []


def read_text(network):
    """Return the field of the only request that holds the message."""
    (request,) = network.requests
    is_json = "json" in request.headers["Content-Type"]
    fields = list_strings(json.loads(request.body) if is_json else parse_qs(request.body))
    (text,) = [field for field in fields if "Leader jobs" in field.replace("&nbsp;", " ")]
    return text


@pytest.mark.parametrize("url", [*CHATS, f"{SLACK}?format=markdown", f"{DISCORD}?format=markdown"])
def test_output_mentions_nobody(open_sender, network, url):
    mentions = "@everyone x@here @channel @ann @**all** <!channel> <@U1> <@&12> <at>ann</at> @\x1b[0mall @\x00all"
    assert open_sender(url)(saying(f"{mentions} ann@example.org")) is None
    text = read_text(network)
    assert "ann@\u200bexample" in text
    assert not re.search("@(?!\u200b)|<[!@]|<at", text)
    assert "mentions" not in str(network.requests[0].body)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (SLACK, "&lt;a href=x&gt;"),
        (TELEGRAM, "&lt;a href=x&gt;"),
        (TEAMS, r"\[x\]\(y\)"),
        (f"{DISCORD}?format=markdown", r"\[x\]\(y\)"),
        (JSON, "<a href=x> [x](y) :smile:"),
    ],
)
def test_markup_stays_text(open_sender, network, url, expected):
    assert open_sender(url)(saying("<a href=x> [x](y) :smile:")) is None
    assert expected in read_text(network)


@pytest.mark.parametrize("url", [DISCORD, MATTERMOST, ZULIP])
def test_output_cannot_leave_its_code_block(open_sender, network, url):
    assert open_sender(url)(saying("\n```\n[x](y)\n`````\n")) is None
    _, inside, after = read_text(network).split("```")
    assert "[x](y)" in inside
    assert not after


@pytest.mark.parametrize(("url", "limit"), [(DISCORD, 2000), (TELEGRAM, 4096), (PAGERDUTY, 1024), (TEAMS, 1000)])
def test_a_long_message_loses_its_middle(open_sender, network, url, limit):
    assert open_sender(url)(saying("FIRST" + "@é<*" * 8000 + "LAST")) is None
    text = read_text(network)
    assert limit / 2 < len(text.encode()) <= limit
    assert text.index("FIRST") < text.index("LAST")


def fail(name, error):
    record = RunRecord(RunKey("id", name, 60), Outcome.FAILURE, 1, 60, 60, 0.0, "exit 1", stderr=error)
    job = Job(name, "true", Schedule.parse("@daily", job_name=name, zone=UTC), JobOptions())
    return Report("onFailure", job, record, alert=Alert("failing", 1, 60))


def read_shown(network, limit):
    """Return the body of the only request, as a reader sees it."""
    (request,) = network.requests
    is_json = "json" in request.headers["Content-Type"]
    text = max(list_strings(json.loads(request.body) if is_json else parse_qs(request.body)), key=len)
    assert len(text.encode()) <= limit
    return re.sub(r"\\(.)", r"\1", text)


@pytest.mark.parametrize(("url", "limit"), [(TEAMS, 1000), (PUSHOVER, 1024), (DISCORD, 2000)])
def test_a_group_loses_names_but_no_error_and_not_its_command(open_sender, network, url, limit):
    errors = [f"supplier_{number} has refused the password (é*)" for number in range(5)]
    reports = tuple(fail(f"sync-customer-{number}", errors[number % 5]) for number in range(200))
    command = "cronstable rerun --to-repair " + " ".join(f"'sync-{number}-*'" for number in range(15))
    assert open_sender(url)(replace(reports[0], group=AlertGroup(reports, repair=command))) is None
    text = read_shown(network, limit)
    assert [each for each in (*errors, command) if each not in text] == []
    assert "[...]" not in text


def test_a_long_alert_keeps_its_error_and_its_command(open_sender, network):
    error = "Error: " + "no rows " * 35 + "today"
    assert (
        open_sender(TEAMS)(fail("export", f"{error}\n" + "    at main (export.js:1:7) of the job's library\n" * 30))
        is None
    )
    text = read_shown(network, 1000)
    assert f"error: {error}\nto repair: cronstable rerun export --scheduled-at 1970-01-01T00:01:00" in text


@pytest.mark.parametrize("limit", range(160, 1600, 120))
def test_a_long_alert_loses_output_first_and_then_whole_lines(limit):
    alert = fail("export", "Error: no rows\n" + "    at main (export.js:1:7)\n" * 19)
    record = replace(alert.record, stdout="reading a page of the catalogue\n" * 30)
    message = template_variables(replace(alert, record=record, url="https://cron.invalid/" + "x" * 200))[
        "short_message"
    ]
    service = Apprise.instantiate(JSON)
    service.body_maxlen = limit
    _, text = compose(service, "failed", message)
    facts = text.partition("\n\n")[0]
    assert len(text) <= limit
    assert "error: Error: no rows\nto repair: cronstable rerun export" in facts
    assert set(text.splitlines()) <= {*message.splitlines(), "[...]"}
    assert text == facts or "\nto read the log: " in facts
    assert limit < 800 or ("\nstderr:\n" in text and "\nstdout:\n" in text)


def test_the_event_sets_the_severity(open_sender, network):
    send = open_sender(PAGERDUTY)
    assert send() is None
    assert send(LeaderChange("node-a", True, "node-a", 0.0)) is None
    assert [json.loads(request.body)["payload"]["severity"] for request in network.requests] == ["critical", "info"]


def test_each_distinct_url_gets_the_message_once(open_sender, network):
    network.answers = {"/no": [403]}
    error = open_sender(f"{JSON}/ok", "# pager", f"{JSON}/ok", f"{JSON}/no")(saying("x"))
    assert str(error) == "line 4 of `url` (JSON) answers 403"
    assert [network.count(path) for path in ("/ok", "/no")] == [1, 1]


@pytest.mark.parametrize("level", [logging.DEBUG, logging.ERROR])
@pytest.mark.parametrize("url", [*CHATS, PAGERDUTY, JSON])
@pytest.mark.parametrize(
    ("answer", "reason", "retry"),
    [
        (503, "answers 503", True),
        (403, "answers 403", False),
        (302, "answers 302", False),
        (requests.ConnectionError("/sesame"), "cannot be reached (ConnectionError)", True),
    ],
)
def test_a_failure_is_classified_and_nothing_is_logged(open_sender, network, caplog, url, answer, reason, retry, level):
    caplog.set_level(logging.NOTSET, "apprise")
    caplog.set_level(level)
    network.answers = {"": [answer]}
    error = open_sender(url)()
    assert str(error).endswith(reason)
    assert "sesame" not in str(error)
    assert (error.retry, error.partial, len(network.requests)) == (retry, False, 1)
    assert [record for record in caplog.records if record.name != "asyncio"] == []


def test_other_users_of_the_libraries_still_log(open_sender, caplog):
    caplog.set_level(logging.WARNING, "urllib3")  # The Sentry reporter raises it.
    assert open_sender(JSON)() is None
    logging.getLogger("urllib3.connectionpool").warning("from another plugin")
    assert "from another plugin" in caplog.text


def test_the_timeout_reaches_the_socket_unless_the_url_has_its_own(open_sender, network):
    assert open_sender(JSON, timeout=30)() is None
    assert open_sender(f"{JSON}?rto=2", timeout=30)() is None
    assert [options["timeout"] for options in network.options] == [(30, 30), (30, 2)]


@pytest.mark.parametrize(
    ("url", "problem"),
    [
        ("sesame", "is not a URL"),
        ("sesame://sesame", "names no service that Apprise knows"),
        ("https://127.0.0.1/sesame", "names no service that Apprise knows"),
        ("tgram://sesame", "is not a valid URL for Telegram"),
        (f"{JSON}, {SLACK}", "holds several URLs"),
    ],
)
def test_a_wrong_url_is_named_by_its_line(open_sender, network, caplog, url, problem):
    caplog.set_level(logging.DEBUG)
    with pytest.raises(InvalidSettings) as caught:
        parse({"url": {"value": f"{JSON}\n{url}"}})
    (found,) = caught.value.problems
    assert (found.path, found.message) == (("url", "value"), f"line 2 of the secret {problem}")
    error = open_sender(JSON, url)()
    assert str(error) == f"line 2 of `url` {problem}; {found.hint}"
    assert (error.retry, len(network.requests)) == (False, 1)
    assert "sesame" not in caplog.text + str(error)


def test_a_secret_with_only_comments_is_an_error(open_sender):
    assert "holds no URL" in str(open_sender("# later")())
    with pytest.raises(InvalidSettings, match="holds no URL"):
        parse({"url": {"value": "# later"}})


def test_a_section_without_a_url_is_off():
    assert parse({"timeout": 5}) is None
