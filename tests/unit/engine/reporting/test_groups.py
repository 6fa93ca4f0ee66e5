"""Which sections get groups, and what a group says."""

import re
import shlex
from dataclasses import replace
from fnmatch import fnmatchcase
from importlib.resources import files

import pytest

from cronstable.api import Alert, NotifierBackend, Outcome, Report, RunKey, RunRecord, shorten_group, template_variables
from cronstable.config.report_sections import parse_notifier_settings
from cronstable.messages.group_text import INCIDENTAL
from cronstable_daemon.engine.reporting.group_contents import format_repair, make_group
from cronstable_daemon.engine.reporting.group_window import takes_groups
from tests.daemons import DUE, get_plugins, make_job

URL = {"url": {"value": "https://chat.invalid/"}}
MAIL = {"from": "cron@example.org", "to": "ops@example.org"}


@pytest.mark.parametrize(
    ("name", "section", "expected"),
    [
        ("webhook", URL, True),
        ("webhook", URL | {"method": "GET"}, False),
        ("webhook", URL | {"body": '{"content": "{{ subject }} {{ short_message }}", "ok": {{ success }}}'}, True),
        ("webhook", URL | {"body": '{"text": "{{ message }}", "dedup_key": "{{ name }}"}'}, False),
        ("webhook", URL | {"body": '{"text": "{{ message }}", "channel": "{{ environment.TEAM }}"}'}, False),
        ("webhook", URL | {"body": '{"jobs": {{ jobs }}, "first": "{{ name }}"}'}, True),
        ("mail", MAIL, True),
        ("mail", MAIL | {"subject": "[cron] {{ subject }}"}, True),
        ("mail", MAIL | {"subject": "{{ name }} has failed"}, False),
        ("mail", MAIL | {"body": "{{ stderr }}"}, False),
        ("shell", {"command": "page-someone"}, False),
        ("shell", {"command": 'post "$CRONSTABLE_SUBJECT" "${CRONSTABLE_MESSAGE}"'}, True),
        ("shell", {"command": 'post "$YACRON_JOB_NAME" "$CRONSTABLE_MESSAGE"'}, False),
        ("sentry", {"dsn": {"value": "https://key@sentry.invalid/1"}}, False),
    ],
)
def test_only_a_section_that_would_show_all_jobs_gets_groups(name, section, expected):
    backend = get_plugins().notifiers[name].descriptor
    assert takes_groups(backend, parse_notifier_settings(backend, section)) is expected


@pytest.mark.parametrize("list_variables", [None, lambda settings: 1 / 0])
def test_an_older_or_faulty_notifier_gets_no_groups(list_variables):
    assert not takes_groups(NotifierBackend(name="old", factory="m:f", list_variables=list_variables), {})


def fail(name, error="down", **fields):
    record = RunRecord(RunKey("id", name, DUE), Outcome.FAILURE, 1, DUE, DUE, 0.0, "timeout", stderr=error)
    return Report("onFailure", make_job(name), replace(record, **fields), alert=Alert("failing", 1, DUE))


def join(reports):
    names = {each.job.name for each in reports}
    return make_group(reports, (), own=names, configured=names)


def read(reports):
    return template_variables(join(reports))


@pytest.mark.parametrize(("jobs", "errors"), [(30, 1), (30, 30), (1000, 7), (1000, 1000)])
def test_a_group_fits_a_chat_and_counts_what_it_cuts(jobs, errors):
    reports = [fail(f"sync-customer-{index}", f"{index % errors} " + "long " * 99) for index in range(jobs)]
    reports.append(replace(fail("upload"), blocked=("sync-customer-0",)))
    variables = read(reports)
    text = variables["short_message"]
    assert len(variables["subject"] + text) < 1950
    assert sum(map(int, re.findall(r"^(\d+) (?:other )?jobs? ha", text, re.MULTILINE))) == jobs + 1
    assert ("not shown" in text) == (errors > 1)
    assert re.match(r"\d+ jobs? ha\w+ failed:\s+upload\b", text)
    assert re.match("to repair: cronstable rerun --to-repair upload '?sync-customer-", text.splitlines()[-1])


@pytest.mark.parametrize(
    ("first", "second", "is_merged"),
    [
        ("503 request 5b9f7843-5631-4b16-9f13-feff65c5cd13", "503 request 77e334b5-9acf-48d0-85ad-dbeae56cd33a", True),
        ("2027-01-02T23:59:59 no answer in 1.5s", "2027-01-03T00:00:01 no answer in 20 ms", True),
        ("x[17]: proxy is down", "y[4]: proxy is down", True),
        ("18:31:05 provider answers 503", "18:31:06 provider answers 404", False),
    ],
)
def test_similar_errors_share_an_entry_that_shows_one_as_an_example(first, second, is_merged):
    lines = read([fail("x", first), fail("y", second)])["short_message"].splitlines()
    merged, apart = [f"  similar errors, such as that of x: {first}"], [f"  error: {first}", f"  error: {second}"]
    assert [line for line in lines if "error" in line] == (merged if is_merged else apart)


def crash(number):
    return (
        f"Error: supplier {number} has refused the password of the account\n    at main (a.js:1:7)\n\nNode.js v20.1.0\n"
    )


@pytest.mark.parametrize(("length", "errors"), [(1700, 10), (1000, 10), (600, 5), (100, 1)])
def test_names_are_cut_before_errors_and_the_command_stays(length, errors):
    reports = [fail(f"sync-{index:02}", crash(index % 10)) for index in range(100)]
    text = shorten_group(join(reports), length)
    assert len(text) <= max(length, 300)
    assert len(re.findall(r"Error: supplier \d has refused the password of the account\n", text)) == errors
    assert text.endswith("to repair: cronstable rerun --to-repair 'sync-*'\n")


def test_a_mail_has_the_last_lines_of_each_distinct_error():
    on_stdout = fail("c", "Warning: old\n", stdout="step 1\nERROR: no rows\n")
    variables = read([fail("a", crash(1)), fail("b", crash(1)), on_stdout, fail("d", "down\n")])
    assert re.findall(r"last lines of (.*):\n    (.*)", variables["message"]) == [
        ("a", crash(1).splitlines()[0]),
        ("c", "step 1"),
    ]
    assert "last lines" not in variables["short_message"]


def test_an_entry_without_an_error_says_which_output_is_not_kept():
    text = read([fail("a", None), fail("b")])["short_message"]
    assert re.findall("output: (.*)", text) == ["stdout is not kept; remove `captureStdout: false`"]


def test_a_group_names_the_days_only_if_there_are_several():
    older = fail("a", "late", key=RunKey("id", "a", DUE - 2 * 86_400))
    assert re.findall("scheduled for: (.*)", read([older, fail("b")])["message"]) == ["2027-01-13"]
    assert "scheduled for" not in read([fail("a"), fail("b")])["message"]


def test_a_miss_is_no_failure_and_has_the_time_at_which_it_was_due():
    missed = {"outcome": Outcome.SKIPPED, "skip_reason": "downtime", "finished_at": DUE + 3600}
    reminder = replace(fail("a", "", **missed), alert=Alert("reminder", 2, DUE - 86_400))
    recovery = replace(fail("b", "", outcome=Outcome.SUCCESS), event="onSuccess", alert=Alert("recovered", 1, DUE))
    text = read([reminder, fail("b", "", **missed), recovery])["message"]
    assert "  last missed: 2027-01-15 08:00 UTC\n" in text
    assert "1 job missed a run and is ok again: b\n" in text
    assert "fail" not in text
    doubtful = [fail(name, "", **missed | {"skip_reason": "fate-unknown"}) for name in "ab"]
    assert read(doubtful)["subject"] == "2 cron jobs may have missed a run: a, b"


@pytest.mark.parametrize(("detail", "is_named"), [("", True), (" (executionTimeout of 1 s expired)", False)])
def test_a_failure_for_output_alone_names_the_key(detail, is_named):
    reports = [fail(name, fail_reason=f"failsWhen=producesStderr and stderr is not empty{detail}") for name in "ab"]
    advice = "only if that output is harmless: set `failsWhen: {producesStderr: false}`\n"
    for variables in template_variables(reports[0]), read(reports):
        assert (advice in variables["short_message"]) == is_named


@pytest.mark.parametrize(
    ("command", "shell", "advice"),
    [
        ("pg_dump shop | gzip > shop.gz", "/bin/sh", ["`set -o pipefail;` and set `shell: /bin/bash`"]),
        ("pg_dump 'shop'|gzip > 'shop.gz'", "/bin/bash", ["`set -o pipefail;`"]),
        ("set -o pipefail; pg_dump shop | gzip", "/bin/bash", []),
        ("grep 'a|b' \"c|d\" e\\|f || true", "/bin/sh", []),
        (("echo", "|"), "/bin/sh", []),
    ],
)
def test_a_failure_for_output_alone_has_the_exit_code_and_warns_of_a_pipe(command, shell, advice):
    plain = fail("a", exit_code=0, fail_reason="failsWhen=producesStderr and stderr is not empty")
    piped = replace(plain, job=replace(make_job("b", shell=shell), command=command))
    for variables in template_variables(piped), read([plain, piped]):
        assert "reason: exit 0, but wrote to stderr\n" in variables["message"]
        assert re.findall("pipe: .* begin the command with (.*)", variables["message"]) == advice
        assert variables["fail_text"] == "wrote to stderr"


def test_the_dashboard_ignores_the_same_parts_of_an_error():
    script = files("cronstable_daemon.builtin.web").joinpath("ui/incidents/facts.js").read_text(encoding="utf-8")
    assert f"const INCIDENTAL = /{INCIDENTAL.pattern}/g;" in script


@pytest.mark.parametrize("reason", ["interrupted", "how it ended is not known"])
def test_the_command_leaves_out_a_run_that_may_have_succeeded(reason):
    lost = fail("pay", outcome=Outcome.UNKNOWN, fail_reason=reason, exit_code=None)
    variables = read([fail("backup"), lost])
    assert variables["subject"] == "1 cron job has failed; 1 job was interrupted"
    assert variables["message"].splitlines()[-2:] == [
        "not repaired by the command below: pay; see `cronstable audit --to-repair`",
        "to repair: cronstable rerun --to-repair backup",
    ]


MANY = [f"sync-{number}" for number in range(1000)]


@pytest.mark.parametrize(
    ("jobs", "own", "matched"),
    [
        (["-a", "b c"], ["-a", "b c"], ["-a", "b c"]),
        (MANY, MANY, MANY),
        (MANY[:-1], MANY, MANY[:-1]),
        (MANY[::2], MANY, MANY),
        (MANY[::2], MANY[::2], []),
    ],
)
def test_the_command_selects_no_job_of_another_destination(jobs, own, matched):
    configured = {*MANY, *own, "sync-of-another-team"}
    patterns = shlex.split(format_repair(jobs, own=own, configured=configured))[3:]
    found = {name for name in configured if any(fnmatchcase(name, each) for each in patterns)}
    assert found == set(matched)
