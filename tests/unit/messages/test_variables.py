"""The template variables of job reports and cluster events."""

from dataclasses import replace
from datetime import UTC
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.cron.expression import Schedule
from cronstable.messages.variables import template_variables
from cronstable.model.hooks import Alert, JobEvent, Lateness
from cronstable.model.job import Job, JobOptions
from cronstable.model.output import DISCARDED, OUTPUT_TAIL, truncate_output
from cronstable.model.runs import Outcome, Resources, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.notifier import LeaderChange, QuorumLoss, Report

WALL = 1_767_225_600.0

RECORD = RunRecord(
    key=RunKey("r1", "backup", int(WALL), attempt=2, trigger=Trigger.RETRY),
    outcome=Outcome.FAILURE,
    exit_code=3,
    started_at=WALL,
    finished_at=WALL + 2,
    duration=1.5,
    fail_reason="failsWhen=nonzeroReturn and retcode=3",
    stdout="done\n",
    stderr="disk full\n",
)


def report(event: JobEvent = "onFailure", record: RunRecord = RECORD, facts: Lateness | None = None) -> Report:
    options = JobOptions(capture_stdout=True, environment=(("LANG", "C"), ("TEAM", "ops")))
    schedule = Schedule.parse("0 2 * * *", job_name="backup", zone=UTC)
    return Report(event, Job("backup", ("backup", "--to", "a b"), schedule, options), record, "host-1", facts)


def test_a_failure_message_has_the_reason_and_both_streams() -> None:
    found = template_variables(report())
    assert found["subject"] == "Cron job 'backup' failed"
    assert found["message"] == (
        "job: backup\n"
        "scheduled for: 2026-01-01T00:00:00+00:00\n"
        "reason: exit 3\n"
        "error: disk full\n"
        "host: host-1\n"
        "exit code: 3\n"
        "started: 2026-01-01T00:00:00+00:00\n"
        "took: 1.5 s\n"
        "retry: 2\n"
        "run: r1\n\n"
        "stderr:\ndisk full\n\n"
        "stdout:\ndone\n"
    )


@pytest.mark.parametrize(
    ("options", "key"),
    [
        ({}, "captureStdout"),
        ({"from_crontab": True}, "CRONSTABLE_CAPTURE_STDOUT"),
        ({"capture_stdout": True, "capture_stderr": False}, "captureStderr"),
        ({"capture_stdout": True, "save_limit": 0}, "saveLimit"),
        ({"capture_stdout": True}, None),
    ],
)
def test_a_failure_without_output_names_the_key_that_would_keep_it(options, key):
    failed = report(record=replace(RECORD, stdout=None, stderr=""))
    failed = replace(failed, job=replace(failed.job, options=JobOptions(**options)))
    found = template_variables(failed)
    advice = str(found["message"]).partition("\noutput: ")[2]
    assert key in advice if key else not advice
    assert (found["stdout"], found["stderr"]) == (None, "")
    succeeded = replace(failed, event="onSuccess", record=replace(failed.record, outcome=Outcome.SUCCESS))
    assert template_variables(succeeded)["message"] == ""


@pytest.mark.parametrize(
    "stdout", ["x\n" * OUTPUT_TAIL, "x" * 1_001, "a\n[.... 7 lines discarded ...]\nz\n", DISCARDED], ids=range(4)
)
def test_a_message_with_a_part_of_the_output_has_the_command_for_the_rest(stdout):
    text = str(template_variables(report(record=replace(RECORD, stdout=stdout)))["message"])
    assert "\nto read the log: cronstable logs backup --run r1\n\n" in text


@pytest.mark.parametrize("is_captured", [True, False])
def test_the_message_of_an_interrupted_run_has_the_command_for_its_log(is_captured):
    record = replace(RECORD, outcome=Outcome.UNKNOWN, fail_reason="interrupted", stdout=None, stderr=None)
    lost = report(record=record)
    lost = replace(lost, job=replace(lost.job, options=JobOptions(capture_stdout=is_captured)))
    text = str(template_variables(lost)["message"])
    assert ("\nto read the log: cronstable logs backup --run r1\n" in text) == is_captured


def test_an_alert_names_its_node_and_has_times_in_the_zone_of_its_job() -> None:
    schedule = Schedule.parse("0 1 * * *", job_name="backup", zone=ZoneInfo("Europe/Berlin"))
    job = Job("backup", "backup", schedule, JobOptions(raw={"description": "Copies the\nledger."}))
    own = Report("onFailure", job, RECORD, "vm", alert=Alert("failing", 1, WALL), node="node-a")
    found = template_variables(own)
    assert str(found["message"]).splitlines()[:7] == [
        "job: backup",
        "scheduled for: 2026-01-01T01:00:00+01:00",
        "reason: exit 3",
        "error: disk full",
        "to repair: cronstable rerun backup --scheduled-at 2026-01-01T01:00:00+01:00",
        "description: Copies the ledger.",
        "node: node-a",
    ]
    assert (found["node"], found["scheduled_at"], found["undone"]) == ("node-a", "2026-01-01T00:00:00+00:00", 0)
    text = str(template_variables(replace(own, record=replace(RECORD, node="node-b")))["message"])
    assert "node: node-b\n" in text


def test_the_repair_of_an_unknown_fate_is_forced() -> None:
    row = replace(RECORD, outcome=Outcome.SKIPPED, skip_reason="fate-unknown")
    text = str(template_variables(report("onPermanentFailure", row))["message"])
    occurrence = "backup --scheduled-at 2026-01-01T00:00:00+00:00"
    assert f"paste it only once\nif it has succeeded: cronstable dismiss {occurrence} --succeeded\n" in text
    assert f"to repair: cronstable rerun {occurrence} --force" in text


def test_all_documented_variables_are_present() -> None:
    found = template_variables(report(), {"LANG": "de", "HOME": "/root"})
    expected = {
        "event": "onFailure",
        "name": "backup",
        "success": False,
        "fail_reason": "failsWhen=nonzeroReturn and retcode=3",
        "fail_text": "exit 3",
        "stdout": "done\n",
        "stderr": "disk full\n",
        "exit_code": 3,
        "command": "backup --to 'a b'",
        "shell": "/bin/sh",
        "environment": {"LANG": "C", "HOME": "/root", "TEAM": "ops"},
        "host": "host-1",
        "schedule": "0 2 * * *",
        "started_at": "2026-01-01T00:00:00+00:00",
        "run_id": "r1",
        "cpu_seconds": None,
        "max_rss_bytes": None,
        "handle": None,
        "sla_check": None,
    }
    assert {key: found[key] for key in expected} == expected


def test_sampled_resource_usage_is_included() -> None:
    found = template_variables(report(record=replace(RECORD, resources=Resources(1.0, 0.5, 4096))))
    keys = ("cpu_seconds", "cpu_user_seconds", "cpu_system_seconds", "max_rss_bytes")
    assert [found[key] for key in keys] == [1.5, 1.0, 0.5, 4096]


@pytest.mark.parametrize(("check", "news"), [("lateAfter", "is late"), ("minRuntime", "has ended too soon")])
def test_a_late_report_has_plain_words_and_the_last_success_and_keeps_its_variables(check: str, news: str) -> None:
    record = RunRecord(RunKey("", "backup", None), Outcome.FAILURE, None, None, WALL, None, "in plain words")
    found = template_variables(report("onLate", record, Lateness(check, 60, 600, WALL)))
    assert found["subject"] == f"Cron job 'backup' {news}"
    assert found["message"] == (
        "job: backup\nreason: in plain words\nhost: host-1\nlast success: 2026-01-01T00:00:00+00:00\n"
    )
    assert (found["sla_check"], found["threshold_seconds"], found["observed_seconds"]) == (check, 60, 600)
    assert found["last_success_at"] == "2026-01-01T00:00:00+00:00"
    assert found["fail_reason"] == found["fail_text"] == f"{check}: 600 s, the limit is 60 s"


@pytest.mark.parametrize("reason", ["interrupted", "how it ended is not known"])
def test_a_run_without_a_result_was_interrupted(reason: str) -> None:
    hook = report(record=replace(RECORD, outcome=Outcome.UNKNOWN, exit_code=None, fail_reason=reason))
    for each in hook, replace(hook, event="onPermanentFailure"), replace(hook, alert=Alert("failing", 1, WALL)):
        assert str(template_variables(each)["subject"]).startswith("Cron job 'backup' was interrupted")


@pytest.mark.parametrize("requested_for", [None, int(WALL)])
def test_the_alert_of_a_manual_run_for_a_time_has_the_command_that_repeats_it(requested_for: int | None) -> None:
    record = replace(RECORD, key=RunKey("r1", "backup", None, trigger=Trigger.MANUAL, requested_for=requested_for))
    message = str(template_variables(replace(report(record=record), alert=Alert("failing", 1, WALL)))["message"])
    assert ("\nto repair: cronstable run backup --scheduled-at 2026-01-01T00:00" in message) == bool(requested_for)


def test_a_time_that_may_have_run_is_not_called_missed() -> None:
    record = RunRecord(RunKey("", "backup", int(WALL)), Outcome.SKIPPED, None, None, WALL, None, None, "fate-unknown")
    found = template_variables(replace(report(record=record), alert=Alert("failing", 1, WALL, missed=1)))
    assert str(found["subject"]).endswith("' may have missed 1 run")
    assert "\nreason: may have missed 1 run: " in str(found["message"])


def test_a_miss_has_its_time_once_and_its_code_only_in_the_variable() -> None:
    record = RunRecord(RunKey("", "backup", int(WALL)), Outcome.SKIPPED, None, None, WALL, None, None, "stopping")
    found = template_variables(replace(report(record=record), alert=Alert("failing", 1, WALL, missed=1)))
    assert "\nreason: missed 1 run: the daemon was stopping\n" in str(found["message"])
    assert found["fail_reason"] == "missed 1 run, due at 2026-01-01T00:00:00+00:00: the daemon was stopping (stopping)"


@pytest.mark.parametrize(
    ("missed", "counted"), [(0, "3 failures"), (1, "2 failures and 1 missed run"), (3, "3 missed runs")]
)
def test_a_recovery_counts_failures_and_missed_runs_apart(missed: int, counted: str) -> None:
    success = report("onSuccess", replace(RECORD, outcome=Outcome.SUCCESS, fail_reason=None))
    found = template_variables(replace(success, alert=Alert("recovered", 4, WALL, retries=1, missed=missed)))
    assert found["message"] == f"backup has recovered after {counted} since 2026-01-01 00:00 UTC.\n"


def test_a_success_without_output_has_an_empty_message() -> None:
    quiet = replace(RECORD, outcome=Outcome.SUCCESS, stdout="", stderr=None, fail_reason=None)
    assert template_variables(report("onSuccess", quiet))["message"] == ""
    loud = replace(quiet, stdout="12 files\n")
    assert "12 files" in str(template_variables(report("onSuccess", loud))["message"])


def test_events_of_the_cluster_have_the_same_variables_and_their_own() -> None:
    of_job = template_variables(report())
    won = template_variables(LeaderChange("node-a", True, "node-a", WALL, "elected at start", "host-1"))
    lost = template_variables(LeaderChange("node-a", False, "node-b", WALL, "the view changed", "host-1"))
    alone = template_variables(QuorumLoss("node-a", WALL, "the view changed", "host-1"))
    for found in (won, lost, alone):
        assert set(found) >= set(of_job) - {"outcome"}
        assert (found["name"], found["host"], found["success"]) == ("node-a", "host-1", False)
    assert (won["event"], won["role"], won["is_leader"]) == ("leader_change", "leader", True)
    assert won["message"] == "Node node-a became the leader (elected at start)."
    assert (lost["role"], lost["leader"]) == ("follower", "node-b")
    assert lost["subject"] == "node node-a is no longer the leader"
    assert (alone["event"], alone["quorate"]) == ("quorum_loss", False)


def test_output_is_cut_to_its_tail_with_a_mark() -> None:
    long = "first\n" + "x" * OUTPUT_TAIL + "\nlast"
    found = template_variables(report(record=replace(RECORD, stdout=long)))
    assert found["stdout_truncated"] is True
    assert found["stderr_truncated"] is False
    text = str(found["stdout"])
    assert text.startswith("[... 11 bytes cut ...]\n")
    assert text.endswith("\nlast")
    assert "first" not in text


@given(st.text(max_size=80), st.integers(1, 40))
def test_a_tail_is_never_longer_than_its_limit_and_never_half_a_character(text: str, limit: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("cronstable.model.output.OUTPUT_TAIL", limit)
        kept, cut = truncate_output(text)
    assert kept is not None
    if cut:
        end = kept.partition("\n")[2]
        assert len(end.encode("utf-8", "replace")) <= limit
        assert text.encode("utf-8", "replace").decode().endswith(end)
    else:
        assert kept == text


@pytest.mark.parametrize(
    ("out", "err", "shown"), [(2000, 1, (19, 1)), (2000, 2000, (10, 10)), (3, 99, (3, 17)), (0, 21, (0, 20))]
)
def test_a_chat_gets_twenty_last_lines_and_the_way_to_the_rest(out, err, shown):
    texts = {name: "".join(f"{name} {n}\n" for n in range(count)) for name, count in (("stdout", out), ("stderr", err))}
    failed = replace(report("onPermanentFailure", replace(RECORD, **texts)), url="https://cron/#/run")
    found = template_variables(failed)
    lines = found["short_message"].splitlines()
    for name, count, kept in zip(texts, (out, err), shown, strict=True):
        assert [line for line in lines if line.startswith(f"{name} ")] == [
            f"{name} {n}" for n in range(count - kept, count)
        ]
        assert (f"{name}:\n[... earlier lines omitted ...]\n" in found["short_message"]) == (kept < count)
    labels = {line.partition(": ")[0] for line in lines}
    assert labels >= {"job", "error", "to repair", "details", "to read the log"}
    assert found["message"].count("\nstd") > 20 + sum(map(bool, shown))


def test_a_chat_gets_short_lines_without_controls_and_a_short_report_whole():
    assert template_variables(report())["short_message"] == template_variables(report())["message"]
    record = replace(RECORD, stderr=f"\x1b[31mstart{'x' * 9000}end\n", fail_reason="a\n" * 5000)
    text = template_variables(report(record=record))["short_message"]
    assert (len(text) < 2000, text.count("\n") < 20, "\x1b" in text) == (True, True, False)
    assert f"stderr:\nstart{'x' * 95} [...] {'x' * 97}end\n" in text
