"""What people read in alerts, reminders and check-ins, from whole daemons on virtual time."""

import json
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import Reason, template_variables
from cronstable.model.decision import ROLLED_BACK
from cronstable_daemon.engine.recorder import RunRecorder
from tests.daemons import REPORT, virtual
from tests.scenarios.audit.cluster import job, running
from tests.terminal import shorten, type_in

FIRST, SECOND = "2027-01-15T08:00:00+00:00", "2027-01-15T08:01:00+00:00"
EACH = {"onMissed": "run-all", "alert": {"repeatAfter": 100, **REPORT}}


def fail(process):
    process.exit_code, process.stderr = 3, b"no access with hunter2-secret\n"


def read(message):
    found = template_variables(message)
    return [found["subject"], *found["short_message"].splitlines()]


@pytest.mark.parametrize(
    ("setup", "is_killed"), [("alone without a store", False), ("alone", True), ("shared store", True)]
)
@virtual
async def test_an_alert_is_short_and_its_reminder_keeps_the_masked_error(setup, is_killed):
    keys = {"alert": EACH["alert"], "archiveOutput": is_killed, "captureStdout": True}
    keys["environment"] = [{"key": "PASSWORD", "value": "hunter2-secret"}]
    async with running(setup, job("pay", "0 8 * * *", **keys)) as (fleet, _):
        fleet.script = fail
        await fleet.wait_until(20)
        if is_killed:
            fleet.nodes[0].kill()
            await fleet.start("a")
        await fleet.wait_until(200)
        lines = [
            "job: pay",
            f"scheduled for: {FIRST}",
            "reason: exit 3",
            "error: no access with [redacted]",
            f"to repair: cronstable rerun pay --scheduled-at {FIRST}",
            "node: a",
        ]
        assert read(fleet.messages[0]) == ["Cron job 'pay' has failed", *lines]
        assert read(fleet.messages[1]) == ["Cron job 'pay' still needs a repair", *lines]


@virtual
async def test_a_reminder_follows_the_list_and_the_end_names_what_was_given_up():
    async with running("alone", job("pay", "0,1 8 * * *", **EACH), job("mail", after=["pay"])) as (fleet, node):
        fleet.script = fail
        await fleet.wait_until(190)
        assert read(fleet.messages[-1]) == [
            "Cron job 'pay' still needs a repair: 4 occurrences are not done",
            f"not done: pay, 2 occurrences from {shorten(FIRST)} to {shorten(SECOND)}: failed: exit 3",
            "error: no access with hunter2-secret",
            "to repair: cronstable rerun --to-repair pay",
            "blocks: mail",
        ]
        await type_in(node, f"dismiss pay --scheduled-at {SECOND} --reason waived")
        await fleet.wait_until(320)
        assert f"to repair: cronstable rerun pay --scheduled-at {FIRST}" in read(fleet.messages[-1])
        fleet.script = lambda _: None
        await type_in(node, "rerun --to-repair pay")
        await anyio.sleep(70)
        subject, text = read(fleet.messages[-1])
        assert subject == "Cron job 'pay' needs no repair any more"
        assert text.endswith(f" has dismissed pay for {shorten(SECOND)}: waived")


@pytest.mark.parametrize(
    ("stdout", "expected"),
    [
        (b"", []),
        (b" \n", []),
        (b"title\n", [["title", "title"]]),
        (b"title\none\n  two\n", [["title", "one", "  two"]]),
    ],
)
@virtual
async def test_a_job_writes_its_own_message(stdout, expected):
    async with running("alone", job("list", outputAsMessage=True, captureStdout=True, onSuccess=REPORT)) as (fleet, _):
        fleet.script = lambda process: setattr(process, "stdout", stdout)
        await fleet.wait_until(20)
        assert [*map(read, fleet.messages)] == expected


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store", "peers"])
@pytest.mark.parametrize("waits", [True, False])
@virtual
async def test_a_check_stays_down_until_the_repair_only_on_request(setup, waits):
    monitor = {"url": {"value": "https://checks.example.org/pay"}, "start": False} | (
        {"untilRepaired": True} if waits else {}
    )
    async with running(setup, job("pay", monitor=monitor, **EACH), failures={("pay", 0)}) as (fleet, node):
        await fleet.wait_until(70)
        await type_in(node, f"rerun pay --scheduled-at {FIRST}")
        await fleet.wait_until(100)
        assert ["/fail" in str(each) for each in fleet.requests] == [True, waits, False]


@virtual
async def test_each_alert_of_a_chain_has_only_its_own_nights():
    jobs = job("bill", "0-2 8 * * *", **EACH), job("pay", after="bill", **EACH), job("mail", after="pay")

    def read_last(name):
        return read([each for each in fleet.messages if each.job.name == name][-1])

    async with running("alone", *jobs, failures={("pay", 0), ("bill", 1)}) as (fleet, node):
        await fleet.wait_until(135)
        assert read_last("bill")[0].endswith(" 3 occurrences are not done")
        assert "blocks: mail" in read_last("pay")
        assert f"not done: pay, {shorten(SECOND)}: blocked: bill failed" in read_last("pay")
        assert "to repair: cronstable rerun --to-repair pay bill" in read_last("pay")
        await type_in(node, "rerun --to-repair bill")
        await anyio.sleep(10)
        assert read_last("bill")[0] == "Cron job 'bill' has recovered"


@virtual
async def test_a_reminder_keeps_the_error_after_a_paused_night():
    pay = job("pay", "0-2 8 * * *", onPaused="repair", **EACH)
    async with running("alone", pay) as (fleet, node):
        await type_in(node, "pause pay --for 50s")
        fleet.script = fail
        await fleet.wait_until(70)
        fleet.script = lambda _: None
        await fleet.wait_until(300)
        lines = read(fleet.messages[-1])
        assert "paused" in lines[1]
        assert lines[3] == "error: no access with hunter2-secret"


@virtual
async def test_a_reminder_that_an_interruption_causes_keeps_the_older_error():
    pay = job("pay", "0,1 8 * * *", archiveOutput=True, **EACH)
    async with running("alone", pay) as (fleet, node):
        fleet.script, fleet.lasts = fail, 10
        await fleet.wait_until(65)
        node.kill()
        await fleet.wait_until(125)
        await fleet.start("a", wait=30)
        assert read(fleet.messages[1])[1:4] == [
            f"not done: pay, {shorten(FIRST)}: failed: exit 3",
            "error: no access with hunter2-secret",
            f"not done: pay, {shorten(SECOND)}: interrupted",
        ]


@virtual
async def test_the_reminder_of_a_parent_keeps_its_error_if_only_the_child_needs_each_time():
    jobs = job("rates", "0 8 * * *", alert=EACH["alert"]), job("pay", after="rates", onMissed="run-all")
    async with running("alone", *jobs) as (fleet, _):
        fleet.script = fail
        await fleet.wait_until(200)
        assert "error: no access with hunter2-secret" in read(fleet.messages[1])


@virtual
async def test_the_text_counts_occurrences_and_the_variable_counts_runs():
    retry = {"retry": {"maximumRetries": 2, "initialDelay": 1}}
    async with running("alone", job("sync", onFailure=retry, alert={"afterFailures": 2, **REPORT})) as (fleet, _):
        fleet.script = fail
        await fleet.wait_until(100)
        fleet.script = lambda _: None
        await fleet.wait_until(130)
        failing, recovered = map(template_variables, fleet.messages)
        assert ("\nfailures in a row: 2, since " in failing["message"], failing["streak"]) == (True, 6)
        assert "after 2 failures" in recovered["message"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store"])
@pytest.mark.parametrize("is_forgotten", [True, False])
@pytest.mark.parametrize("keys", [{}, {"onMissed": "run-all", "startingDeadlineSeconds": 5}], ids=["last", "each"])
@virtual
async def test_alerts_jobs_and_manual_runs_name_the_repair_of_the_audit(setup, is_forgotten, keys):
    keys = {"alert": {"onMissed": True, **REPORT}, **keys}
    jobs = job("mail", after="pay", **keys), job("pay", after="bill", **keys), job("bill", "0,1 8 * * *", **keys)
    record_gap = RunRecorder.record_gap

    def record(recorder, skipped, first, last, count, *cause):
        cause = (Reason.FATE_UNKNOWN, ROLLED_BACK) if is_forgotten else cause
        return record_gap(recorder, skipped, first, last, count, *cause)

    async with running(setup, *jobs) as (fleet, _):
        for node in fleet.nodes:
            await node.stop()
        await fleet.wait_until(4000)
        with patch.object(RunRecorder, "record_gap", record):
            node = await fleet.start("a", wait=40)
        audit = json.loads((await type_in(node, "audit --to-repair --json")).text)
        (command,) = {each["repair"]["command"] for each in audit["undone"]}
        assert (command.split()[2], "--force" in command) == ("bill", is_forgotten)
        told = [line for each in fleet.messages for line in read(each) if line.startswith("to repair")]
        assert told == [f"to repair: {command}"] * 3
        assert {"".join(read(each)).count("may have run") for each in fleet.messages} == {int(is_forgotten)}
        listed = json.loads((await type_in(node, "list --json")).text)
        assert [each["next_repair"]["repair"]["command"] for each in listed] == [command] * 3
        assert ("audit --to-repair" if is_forgotten else command) in (await type_in(node, "run pay")).text


@virtual
async def test_the_alert_of_a_child_waits_for_the_missed_times_of_its_parent():
    child = job("pay", after="bill", alert={"onMissed": True, **REPORT})
    others = (job(f"other-{n}", "0 8 * * *") for n in range(100))
    async with running("alone", child, *others, job("bill", "0 8 * * *")) as (fleet, node):
        await node.stop()
        await fleet.wait_until(4000)
        await fleet.start("a", wait=5)
        assert f"to repair: cronstable rerun bill --scheduled-at {FIRST}" in read(fleet.messages[0])


@virtual
async def test_a_reminder_names_the_date_after_a_new_zone():
    pay = job("pay", "0 8 * * *", alert=EACH["alert"])
    async with running("alone", pay) as (fleet, node):
        fleet.script = fail
        await fleet.wait_until(20)
        await node.reload(pay | {"timezone": "Pacific/Honolulu"})
        await fleet.wait_until(200)
        assert read(fleet.messages[1])[2:4] == [
            "scheduled for: 2027-01-14T22:00:00-10:00",
            "scheduled date: 2027-01-15",
        ]


@virtual
async def test_a_run_that_fails_after_a_rename_alerts_under_the_present_name():
    def fail_at_first(process):
        process.lasts, process.exit_code = 20, 0 if process.attempt else 3

    old = job("old", "0 8 * * *", alert=EACH["alert"])
    async with running("alone", old) as (fleet, node):
        fleet.script = fail_at_first
        await fleet.wait_until(5)
        await node.reload(old | {"name": "pay"})
        await fleet.wait_until(30)
        command = f"rerun pay --scheduled-at {FIRST}"
        assert f"to repair: cronstable {command}" in read(fleet.messages[0])
        await type_in(node, command)
        await fleet.wait_until(200)
        assert [each.alert.kind for each in fleet.messages] == ["failing", "recovered"]
