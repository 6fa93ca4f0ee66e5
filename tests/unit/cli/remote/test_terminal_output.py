"""What `audit`, `runs`, `status`, `list` and `why` print on a terminal and into a pipe, for scripted answers."""

import os
import re

import pytest
from click.testing import CliRunner

from cronstable_daemon.cli import terminal
from cronstable_daemon.cli.job_names import suggest_job
from cronstable_daemon.cli.remote import list_status, node_options, time_of_day
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, create_client
from cronstable_daemon.cli.remote.history import audit, runs
from cronstable_daemon.cli.remote.repair import rerun
from cronstable_daemon.cli.remote.why import why_command
from tests.row_words import add_words

AT, NOW = "2026-11-30T01:30:00+00:00", "2026-11-30T07:00:00+00:00"
SHOWN = "2026-11-30 02:30 CET"
RUN = {"outcome": "success", "exit_code": 0, "started_at": AT, "finished_at": AT, "scheduled_at": AT, "duration": 0.005}
RUN |= {"run_id": "r1", "attempt": 0, "trigger": "schedule", "node": "node-a", "fail_reason": None}
COUNTS = {"due": 1204, "done": 1204, "left_out": 0, "not_done": 0, "open": 0, "unknown": 0, "from": AT, "to": NOW}


def make_entry(name, **keys):
    timing = {"schedule": "30 2 * * *", "schedule_words": "at 02:30 every day", "timezone": "Europe/Berlin"}
    state = {"scheduled_in": 70_000, "last_run": RUN, "runs_source": "store", "health": "ok", "state": "ok"}
    return {"name": name, "command": f"/usr/local/bin/{name} --all --config /etc/shop.conf", **timing, **state, **keys}


@pytest.fixture
def send(monkeypatch):
    """Return a function that runs a command against ``documents``, on a terminal if it is given ``columns``."""

    def send(command, line, documents, columns=None):
        def get(self, kind, path, timeout=None):
            send.paths.append(path)
            if (route := path.partition("?")[0]) not in documents:
                raise ErrorResponse("404", 404, {"error": f"there is no {route}"})
            return add_words(documents[route])

        monkeypatch.setattr(NodeClient, "get", get)
        monkeypatch.setattr(NodeClient, "get_rows", get)
        monkeypatch.setattr(NodeClient, "post", get)
        monkeypatch.setattr(node_options, "select_node", lambda url, **_: create_client(url or "http://127.0.0.1:1"))
        for module in (terminal, time_of_day, list_status, runs, rerun):
            monkeypatch.setattr(module, "is_terminal", lambda: columns is not None)
        result = CliRunner().invoke(command, line.split(), env={"COLUMNS": str(columns or 80)}, standalone_mode=False)
        return result.return_value, result.stdout or str(result.exception)

    send.paths = []
    return send


FREQUENT = {"frequent": True, "due": 20, "unknown": 9}


def make_job(reason, begins=AT):
    return {"name": "a", "history": {"reason": reason, "begins": begins, "text": "why"}}


@pytest.mark.parametrize(
    ("keys", "code", "allowed", "text"),
    [
        ({}, 0, 0, "All ok: 1,204 due, 1,204 ok ("),
        ({"open": 1}, 0, 0, "1 running or waiting"),
        ({"unknown": 9, "jobs": [make_job("trimmed") | FREQUENT]}, 0, 0, "9 too old to check"),
        ({"unknown": 9, "jobs": [make_job("trimmed") | FREQUENT | {"due": 9}]}, 3, 0, "The audit is incomplete: "),
        ({"unknown": 9, "jobs": [make_job("restart") | FREQUENT]}, 3, 0, "9 may have run"),
        ({"not_done": 1, "problems": ["x"]}, 1, 1, "1 not done"),
        ({"problems": ["the state store does not answer"]}, 3, 3, "incomplete: the state store does not answer"),
        ({"unknown": 9, "jobs": [make_job("trimmed")]}, 3, 0, "a: the history begins at 2026-11-30 01:30 UTC"),
        ({"unknown": 1, "jobs": [make_job("new-cluster") | {"unknown": 1}]}, 0, 0, "1 may have run"),
        ({"unknown": 1, "jobs": [{"name": "child", "unknown": 1}]}, 3, 0, "1 may have run"),
        ({"jobs": [make_job("restart")]}, 3, 0, "add a `state` section"),
        ({"jobs": [make_job("new"), make_job("new")]}, 0, 0, "UTC: why"),
        ({"jobs": [make_job("new"), make_job("new", AT.replace(":30:", ":45:"))]}, 0, 0, "UTC or later: why"),
        ({"jobs": [make_job("new")] * 7}, 0, 0, "a, a, a, a, a and 2 more: the history begins"),
    ],
)
def test_the_exit_code_of_an_audit(send, keys, code, allowed, text):
    documents = {"/audit": COUNTS | keys}
    found, said = send(audit.audit_command, "", documents)
    assert (found, text in said) == (code, True), said
    assert send(audit.audit_command, "--json --allow-short-history", documents)[0] == allowed


@pytest.mark.parametrize(
    ("line", "repair", "command"),
    [
        ("--url http://u:sesame@h/p", {}, "rerun a --url http://h/p"),
        ("--socket s --token-file t", {}, f"rerun a --socket {os.getcwd()}/s --token-file {os.getcwd()}/t"),
        ("--url http://h", {"command": "cronstable rerun -- -a"}, "rerun --url http://h -- -a"),
        ("--url http://h", {"here": False, "node": "b", "address": "http://b"}, "rerun a"),
        ("--url http://h", {"here": False, "node": "b"}, "rerun a --url URL-OF-b"),
    ],
    ids=range(5),
)
def test_a_repair_goes_to_the_right_node(send, line, repair, command):
    series = {"job": "a", "first": AT, "count": 1, "repair": {"command": "cronstable rerun a", "here": True, **repair}}
    said = send(audit.audit_command, line, {"/audit": COUNTS | {"undone": [series]}}, 80)[1]
    assert said.endswith(f"\n    cronstable {command}\n")


@pytest.mark.parametrize(
    ("line", "query"),
    [
        ("--since 7d", "since=604800"),
        ("--since 22:00 --until 1h", "from=1795986000&to=1796018400"),
        ("a* --from 2026-11-29 --to 2026-11-29", "job=a%2A&from=1795906800&to=1795993199"),
    ],
)
def test_a_period_is_typed_in_the_zone_of_the_jobs(send, line, query):
    send(audit.audit_command, line, {"/audit": COUNTS, "/jobs": [make_entry("a")], "/summary": {"generated_at": NOW}})
    assert send.paths[-1] == f"/audit?{query}"


@pytest.mark.parametrize(("columns", "time"), [(200, SHOWN), (None, "2026-11-30T01:30:00Z")])
def test_a_terminal_gets_the_zone_in_which_times_are_typed(send, columns, time):
    documents = {"/jobs/a": make_entry("a"), "/jobs/a/runs": {"runs": [RUN]}, "/jobs/a/decisions": {"decisions": []}}
    assert send(runs.runs_command, "a", documents, columns)[1].count(time) == (1 if columns else 2)
    time = time if columns else "2026-11-30 01:30 UTC"  # A sentence has the short form in a pipe too.
    assert send(why_command, "a", documents | {"/cluster": {}}, columns)[1].startswith(f"a ran ok at {time}.")
    documents["/jobs/a/rerun"] = {"occurrences": [{"job": "a", "scheduled_at": AT, "status": "failure"}]}
    assert f"a for {time} (failed)" in send(rerun.rerun_command, "a --dry-run", documents, columns)[1]


@pytest.mark.parametrize("line", ["a", f"a {AT}"])
def test_why_says_who_has_dismissed_a_failure(send, line):
    skip = {"outcome": "skipped", "run_id": None, "skip_reason": "dismissed", "trigger": "manual", "finished_at": NOW}
    rows = [RUN | skip | {"started_by": "ops", "skip_detail": "billed by hand"}, RUN | {"outcome": "failure"}]
    documents = {"/jobs/a": make_entry("a"), "/jobs/a/runs": {"runs": rows}, "/jobs/a/decisions": {"decisions": []}}
    said = send(why_command, line, documents | {"/cluster": {}})[1]
    assert said.startswith("a failed at ")
    assert said.splitlines()[0].endswith("It was dismissed by ops: billed by hand.")


@pytest.mark.parametrize("line", ["a", "--outcome failed"])
def test_only_a_terminal_gets_the_error_line_of_a_failed_run(send, line):
    listing = {"runs": [RUN | {"job": "a", "outcome": "failure", "fail_reason": "exit 2"}], "generated_at": NOW}
    documents = {"/jobs/a": make_entry("a"), "/jobs/a/runs": listing, "/runs": listing}
    assert "  exit 2" in send(runs.runs_command, line, documents, 200)[1]  # The output is gone.
    documents["/jobs/a/logs/page"] = {"error_line": "Connection refused"}
    assert "Connection refused (exit 2)" in send(runs.runs_command, line, documents, 200)[1]
    assert "Connection refused" not in send(runs.runs_command, line, documents)[1]


def test_the_usual_duration_is_a_median_and_a_refused_start_is_no_occurrence(send):
    rows = [RUN | {"duration": each} for each in (2, 3, 50)] + [RUN | {"outcome": "failure", "duration": 900}]
    rows += [{"outcome": "skipped", "skip_reason": "concurrency-forbid", "scheduled_at": at} for at in (AT, None)]
    documents = {"/jobs/a": make_entry("a"), "/jobs/a/runs": {"runs": rows, "stats": {"total": 4}}}
    assert send(runs.runs_command, "a", documents, 200)[1].startswith("1 failed, 3 ok, 1 skipped; usually 3.0 s\n")


@pytest.mark.parametrize(
    "keys", [{"outcome": "skipped", "skip_reason": "downtime", "started_at": None}, {"outcome": "unknown"}]
)
def test_a_miss_and_an_interruption_do_not_show_when_they_were_noticed(send, keys):
    row = RUN | {"finished_at": NOW} | keys
    documents = {"/jobs/a": make_entry("a"), "/jobs/a/runs": {"runs": [row]}}
    assert re.findall(r"2026\S+ \S+ CET", send(runs.runs_command, "a", documents, 200)[1]) == [SHOWN]
    entry = make_entry("a", state="missed", last_run=add_words(row))
    assert list_status._format_status(entry, terminal.parse_time(NOW).timestamp(), {})[2].text == "5 h 30 min ago"


@pytest.mark.parametrize(("typed", "meant"), [("stats", "daily-stats"), ("tat", None)])
def test_a_word_of_a_name_suggests_that_name(typed, meant):
    assert suggest_job(typed, ["backup", "daily-stats"]) == (f"; did you mean {meant!r}?" if meant else "")


def test_status_and_list_have_one_line_for_each_job(send):
    charge = make_entry("billing-charge", parents=["billing-invoice"], pools=["db"])
    documents = {"/jobs": [charge, make_entry("backup-verify-replica"), make_entry("billing-invoice")], "/summary": {}}
    assert len(send(list_status.status_command, "", documents, 80)[1].splitlines()) == 2 + 3
    heading, *lines = send(list_status.list_command, "", documents, 120)[1].splitlines()
    assert [line.split()[0] for line in lines] == ["backup-verify-replica", "billing-invoice", "billing-charge"]
    assert {"WHEN", "NEXT", "AFTER", "POOL"} <= {*heading.split()}
    assert "--config /etc/shop.conf" in send(list_status.list_command, "", documents)[1]


def test_controls_and_direction_overrides_are_escaped():
    assert terminal.sanitize("a\x9b2J\u202eb\n\xe9") == "a\\u009b2J\\u202eb\\n\xe9"


def test_an_audit_that_is_a_job_leaves_that_job_out(send, monkeypatch):
    monkeypatch.setenv("CRONSTABLE_JOB_NAME", "morning")
    for line in ("", "morning"):
        send(audit.audit_command, line, {"/audit": COUNTS})
    assert send.paths == ["/audit?without=morning", "/audit?job=morning"]
