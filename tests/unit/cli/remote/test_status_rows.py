"""The rows of `status` and `runs` say what will really happen, and what did, in words."""

from datetime import UTC
from zoneinfo import ZoneInfo

import pytest

from cronstable_daemon.builtin.web.documents.job_state import add_states
from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from cronstable_daemon.cli.remote.history.runs import _is_wanted, _summarise, format_run
from cronstable_daemon.cli.remote.list_status import _build_status_table, _format_status
from cronstable_daemon.cli.remote.status_summary import format_summary
from tests.row_words import add_words

SOON, LATER = "1970-01-01T00:01:00+00:00", "1970-01-01T02:00:00+00:00"


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ({}, "in 10 min"),
        ({"paused": {"until": SOON}}, "in 10 min"),
        ({"paused": {"until": LATER}, "next_timestamp": 600, "next_after_pause": 7200}, "in 2 h"),
        ({"retry": {"attempt": 1, "nextRetryAt": SOON}}, "in 1 min"),
        ({"retry": {"attempt": 1, "nextRetryAt": LATER}}, "in 10 min"),
        ({"retry": {"attempt": 1, "nextRetryAt": SOON}, "scheduled_in": None, "schedule": "@manual"}, "in 1 min"),
        ({"paused": {"until": LATER}, "scheduled_in": None, "schedule": "@manual"}, "by hand"),
    ],
)
def test_next_is_the_next_real_start(keys, text):
    assert _format_status({"name": "a", "state": "ok", "scheduled_in": 600, **keys}, 0, {})[5].text == text


@pytest.mark.parametrize(
    ("keys", "by"),
    [
        ({"trigger": "catchup"}, "catchup"),
        ({"trigger": "retry", "attempt": 2}, "retry 2"),
        ({"trigger": "catchup", "attempt": 1, "started_by": "ops"}, "rerun (ops)"),
        ({"trigger": "catchup", "attempt": 1, "started_by": "anonymous"}, "rerun"),
        ({"trigger": "catchup", "attempt": 1}, "repeat"),
    ],
)
def test_a_later_attempt_is_called_a_retry_a_rerun_or_a_repeat(keys, by):
    assert format_run({"outcome": "success", **keys}, UTC)[4].text == by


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
    assert format_run(add_words(row), UTC)[-1].text == words


def test_an_interrupted_run_has_one_word_and_the_time_of_its_job():
    row = {"outcome": "unknown", "fail_reason": "interrupted: may have started", "finished_at": LATER}
    texts = [cell.text for cell in format_run(add_words(row), ZoneInfo("Europe/Berlin"))]
    assert (texts[0], texts[1]) == ("1970-01-01T03:00:00+01:00", "interrupted")
    assert texts[-1] == "its node went down, and the run may have started"


@pytest.mark.parametrize(
    ("keys", "note"),
    [
        ({"running_on": [{"started_at": SOON}], "usual_duration": 12}, "running for 1 min 30 s, usually 12.0 s"),
        ({"running_on": [{"started_at": SOON}] * 2, "health": "failing"}, "running again for 1 min 30 s, and 1 more"),
        (
            {"health": "undone", "undone": {"count": 2, "series": [{"first": SOON}]}},
            "2 to repair: runs due since 1970-01-01 00:01 UTC",
        ),
        ({"last_run": {"outcome": "skipped", "skip_reason": "paused"}}, "the job was paused at that time (paused)"),
    ],
)
def test_the_note_has_active_and_undone_work(keys, note):
    assert _format_status({"name": "a", "state": "ok", **keys}, 150, {})[-1].text == note


@pytest.mark.parametrize(("health", "code"), [("undone", "0"), ("failing", "3")])
def test_a_job_that_runs_again_shows_its_last_run(health, code):
    entry = {"name": "a", "state": "ok", "health": health, "incident": {"exit_code": 3}, "last_run": {"exit_code": 0}}
    assert _format_status(entry, 0, {})[3].text == code


@pytest.mark.parametrize(("error", "lines"), [("refused", 1), ("read-only", 2)])
def test_an_error_of_both_stores_is_named_once(error, lines):
    conditions = {
        "cluster-store": "the cluster's store fails: refused",
        "state-store": f"the state store fails: {error}",
    }
    summary = {"conditions": [{"reason": reason, "message": text} for reason, text in conditions.items()]}
    summary["troubles"] = list_troubles(summary)
    assert sum("fails" in cell.text for cell in format_summary(summary, [])) == lines


def skipped(reason, detail):
    return {"outcome": "skipped", "skip_reason": reason, "skip_detail": detail}


FAILURE = {"outcome": "failure", "run_id": "r1", "exit_code": 2, "fail_reason": "exit 2"}


@pytest.mark.parametrize(
    ("state", "row", "word", "note"),
    [
        ("failed", FAILURE, "failed", "Connection refused"),
        ("failed", {**FAILURE, "run_id": "gone"}, "failed", "exit 2"),
        ("failed", {**FAILURE, "fail_reason": "wrote to stderr"}, "failed", "Connection refused (wrote to stderr)"),
        ("missed", skipped("fate-unknown", "after a restore"), "may have run", "after a restore"),
        ("skipped", skipped("not-admitted", "export failed"), "blocked", "export failed"),
        ("skipped", {**skipped("dismissed", "by design"), "started_by": "ops"}, "dismissed", "by ops: by design"),
    ],
)
def test_a_row_has_its_word_and_its_cause(state, row, word, note):
    cells = _format_status({"name": "a", "state": state, "last_run": add_words(row)}, 0, {"r1": "Connection refused"})
    assert (cells[0].text, cells[-1].text) == (word, note)


def test_the_sums_of_runs_keep_apart_what_may_have_run():
    rows = [
        {**skipped("fate-unknown", None), "scheduled_at": SOON},
        {**skipped("downtime", None), "scheduled_at": LATER, "skipped_count": 3},
    ]
    assert _summarise(add_words(rows), {"total": 0}) == "1 may have run, 3 missed"


@pytest.mark.parametrize(
    ("words", "reasons"),
    [
        (["may have run"], ["fate-unknown", "no-quorum"]),
        (["blocked", "missed"], ["fate-unknown", "downtime", "not-admitted"]),
        (["dismissed"], []),
    ],
)
def test_outcome_selects_by_the_shown_word(words, reasons):
    rows = [{**skipped(reason, None), "missed": True} for reason in ("fate-unknown", "downtime")]
    rows += [skipped(reason, "export failed") for reason in ("no-quorum", "not-admitted", "paused")]
    assert [row["skip_reason"] for row in add_words(rows) if _is_wanted(row, words)] == reasons


def test_no_node_with_work_to_repair_is_shown_as_ok():
    outcomes = {"a": "success", "b": "success", "c": "failure", "d": "success"}
    entry = {
        "name": "clean",
        "health": "undone",
        "incident": {"node": "a"},
        "undone": {"count": 3, "series": [{"node": node} for node in "abc"]},
        "nodes": [{"node": node, "last_run": {"outcome": outcome}} for node, outcome in outcomes.items()],
    }
    add_states(entry)
    _, rows = _build_status_table([entry], 0, {})
    assert [row[0].text for row in rows] == ["failed", "to repair", "to repair", "ok"]


def test_the_verdict_counts_the_late_jobs():
    entries = [{"name": state, "state": "ok", "sla": {"state": state}} for state in ("ok", "late")]
    assert format_summary({"node_name": "a", "jobs": {"total": 2}}, entries)[0].text == "a: 2 jobs, 1 late"
