"""What people do between two nights, typed into the real commands, and what the audit then says is owed."""

import json
import math
import re
from collections import Counter
from contextlib import asynccontextmanager
from types import MappingProxyType

import anyio
import pytest

from cronstable.api import Pause, StartRun, template_variables
from cronstable_daemon.features.audit.own_history import LongRowReader
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.audit.cluster import deploy, running
from tests.terminal import shorten, type_in

NIGHT = "2027-01-15T08:00:00+00:00"
ALERT = {"onMissed": True, **REPORT}
with_stores = pytest.mark.parametrize("setup", ["alone", "shared store", "peers"])
with_one_store = pytest.mark.parametrize("setup", ["alone", "shared store"])


def step(name, when="0 * * * *", work=None, **keys):
    """Return a job that needs each occurrence. ``when`` is a schedule or a parent."""
    timing = {"schedule": when} if " " in when else {"after": when}
    return {"name": name, "command": f"do-{work or name}", "onMissed": "run-all", **timing, **keys}


def chain(first="invoice", when="0 * * * *", second="charge", **keys):
    return [step(first, when, **{"work": "invoice", **keys}), step(second, first, "charge"), step("receipts", second)]


@asynccontextmanager
async def after_a_failure(setup, failing="invoice", jobs=None, **keys):
    """Yield the fleet and a node 20 s after the first night, in which one job has failed."""
    async with running(setup, *(jobs or chain()), failures={(failing, 0)}, **keys) as (fleet, node):
        await fleet.wait_until(20)
        fleet.failures = ()
        yield fleet, node


async def paste(node, audit="audit"):
    """Paste all commands of one audit. Return their first two words."""
    commands = (await type_in(node, audit)).commands
    for command in commands:
        assert (result := await type_in(node, command)).code == 0, (command, result.text)
    await anyio.sleep(15)
    return [" ".join(each.split()[:2]) for each in commands]


def list_successes(fleet, at=DUE):
    return [each.job for each in fleet.starts if each.at == at and (each.exit_code, each.killed_by) == (0, None)]


def list_subjects(fleet):
    return [template_variables(each)["subject"].removeprefix("Cron job ") for each in fleet.messages if each.alert]


# -- deployments -------------------------------------------------------------------------------------------------------


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize(
    ("failing", "jobs", "ran"),
    [
        ("invoice", chain("bills"), ["bills", "charge", "receipts"]),
        ("charge", chain("bills"), ["invoice", "charge", "receipts"]),
        ("charge", chain("bills", second="collect"), ["invoice", "collect", "receipts"]),
        ("invoice", chain(when="30 * * * *"), ["invoice", "charge", "receipts"]),
        ("invoice", chain("bills", "30 * * * *"), ["bills", "charge", "receipts"]),
    ],
)
@virtual
async def test_one_repair_does_the_whole_night_after_an_edit(setup, how, failing, jobs, ran):
    async with after_a_failure(setup, failing) as (fleet, node):
        before = json.loads((await type_in(node, "audit --json")).text)["not_done"]
        node = await deploy(fleet, jobs, how)
        audit = await type_in(node, "audit")
        assert (audit.code, audit.text.startswith(f"{before} not done: ")) == (1, True), audit.text
        assert (await type_in(node, "status")).text.count("1 to repair: the run due at") == before
        assert len(await paste(node)) == 1
        assert (list_successes(fleet), (await type_in(node, "audit")).code) == (ran, 0)


@pytest.mark.rotate("setup")
@with_one_store
@virtual
async def test_a_backfill_after_a_rename_and_a_move_runs_the_old_times_that_failed(setup):
    jobs, failures = chain(when="* * * * *"), {("invoice", 1), ("invoice", 2)}
    async with running(setup, *jobs, failures=failures) as (fleet, node):
        await fleet.wait_until(200)
        node, fleet.failures = await deploy(fleet, chain("bills", "30 * * * * * *")), ()
        assert "bills, charge, receipts: the schedule changed at " in (await type_in(node, "audit")).text
        assert await paste(node) == ["backfill bills"]
        assert [list_successes(fleet, DUE + 60 * minute)[1:] for minute in range(4)] == [["charge", "receipts"]] * 4
        assert [each for each in fleet.starts if each.at < DUE + 200 and each.at % 60] == []
        assert (await type_in(node, "audit")).code == 0


@pytest.mark.rotate("setup")
@with_one_store
@virtual
async def test_a_removed_job_stays_in_the_account_and_its_children_get_their_own_repair(setup):
    async with after_a_failure(setup) as (fleet, node):
        node = await deploy(fleet, [step("charge"), step("receipts", "charge")], "restart")
        audit = await type_in(node, "audit")
        assert ("3 not done" in audit.text, "the job was removed: restore the job" in audit.text) == (True, True)
        assert "to repair  invoice " in (await type_in(node, "status")).text
        assert sorted(await paste(node)) == ["dismiss invoice", "rerun charge"]
        assert (list_successes(fleet), (await type_in(node, "audit")).code) == (["charge", "receipts"], 0)
        assert "invoice" not in (await type_in(node, "status")).text


@pytest.mark.rotate("setup")
@with_one_store
@virtual
async def test_a_step_that_is_added_before_a_failed_one_does_not_block_its_repair(setup):
    async with after_a_failure(setup, "charge") as (fleet, node):
        node = await deploy(fleet, [step("invoice"), step("check", "invoice"), *chain("check")[1:]])
        assert (await paste(node), await paste(node)) == (["run charge"], [])
        assert (list_successes(fleet), (await type_in(node, "audit")).code) == (["invoice", "charge", "receipts"], 0)


@pytest.mark.parametrize("jobs", [[step("backup", "30 * * * *")], [step("copy", work="backup")], [step("other")]])
@virtual
async def test_a_night_that_passed_while_an_edit_was_deployed_is_owed(jobs):
    async with running("alone", step("backup")) as (fleet, node):
        await fleet.wait_until(3000)
        await node.stop()
        await fleet.wait_until(3900)
        fleet.jobs = jobs
        audit = await type_in(await fleet.start("a", wait=10), "audit")
        assert (audit.code, "1 not done: 2 due, 1 ok (" in audit.text) == (1, True), audit.text


@virtual
async def test_a_rename_that_no_version_records_leaves_the_children_unknown():
    async with after_a_failure("alone") as (fleet, node):
        await node.stop()
        del fleet.get_contents().streams["roster/versions"]
        fleet.jobs = chain("bills")
        node = await fleet.start("a", wait=10)
        assert await paste(node) == ["dismiss invoice"]
        audit = await type_in(node, "audit")
        assert (audit.code, "2 may have run" in audit.text, "check that work by hand" in audit.text) == (3, True, True)


@virtual
async def test_a_removal_without_a_store_makes_the_past_unknown():
    async with after_a_failure("alone without a store", jobs=[step("invoice"), step("other")]) as (fleet, _):
        node = await deploy(fleet, [step("other")])
        await anyio.sleep(3600)
        audit = await type_in(node, "audit")
        assert (audit.code, "invoice: " in audit.text, "an edit has lost" in audit.text) == (3, True, True), audit.text


@virtual
async def test_garbage_collection_keeps_a_removed_job_until_its_work_is_settled():
    async with after_a_failure("alone", jobs=[step("invoice"), step("gone"), step("other")]) as (fleet, node):
        node = await deploy(fleet, [step("other")])
        await anyio.sleep(6 * 3600)
        assert fleet.read_stream("manifests/a")[-1]["names"] == ["invoice", "other"]
        await paste(node)
        await anyio.sleep(6 * 3600)
        assert fleet.read_stream("manifests/a")[-1]["names"] == ["other"]


@pytest.mark.parametrize("successor", [None, "b"])
@virtual
async def test_the_times_of_a_retired_machine_stay_due(successor):
    def backup(node):
        return step("backup", "*/2 * * * *", clusterPolicy="EveryNode", onNodes=[node])

    async with running("shared store", backup("c")) as (fleet, node):
        retired = await fleet.start("c")
        await fleet.wait_until(20)
        await retired.stop()
        await fleet.wait_until(310)
        node = await deploy(fleet, [backup(successor or "c")], "restart")
        assert "2 not done: 3 due, 1 ok (" in (await type_in(node, "audit --to 08:05")).text
        for _ in range(2 if successor else 1):
            (*_, repair) = (await type_in(node, "audit --to 08:05")).commands
            assert (repair.split()[0], (await type_in(node, repair)).code) == ("rerun" if successor else "dismiss", 0)
            await anyio.sleep(5)
        assert (await type_in(node, "audit --to 08:05")).code == 0
        late = [(each.node, each.at - DUE) for each in fleet.starts if each.at < DUE + 300]
        assert late == [("c", 0), *([("b", 120), ("b", 240)] if successor else [])]


@pytest.mark.parametrize(("jobs", "warned"), [(chain("bills"), 1), (chain(when="5 * * * *"), 1), (chain(work="x"), 0)])
@virtual
async def test_diff_warns_of_the_work_that_an_edit_leaves_behind(tmp_path, jobs, warned):
    async with after_a_failure("alone") as (_, node):
        (tmp_path / "new.yaml").write_text(json.dumps({"jobs": jobs}))
        said = (await type_in(node, f"diff {tmp_path}/new.yaml")).text
        assert said.count("invoice: the edit leaves 1 occurrence behind as not done") == warned


# -- what nobody chose -------------------------------------------------------------------------------------------------


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize("policy", ["Forbid", "Replace"])
@pytest.mark.parametrize("on_missed", ["run-all", "run-once"])
@virtual
async def test_an_occurrence_that_an_overlap_drops_is_missed_if_each_is_needed(setup, policy, on_missed):
    first = step("invoice", "*/2 * * * *", concurrencyPolicy=policy, onMissed=on_missed, alert=ALERT)
    async with running(setup, first, step("charge", "invoice", onMissed=on_missed)) as (fleet, node):
        fleet.script = lambda process: setattr(
            process, "lasts", 130 if (process.job, process.at) == ("invoice", DUE) else 0
        )
        await fleet.wait_until(150)
        audit, fleet.script = await type_in(node, "audit"), lambda process: None
        if on_missed == "run-once":
            assert (audit.code, list_subjects(fleet), "with 1 child\n" in audit.text) == (0, [], True)
            return
        assert (audit.code, "2 not done" in audit.text, list_subjects(fleet)[0]) == (1, True, "'invoice' missed 1 run")
        assert (await type_in(node, "status")).text.count("1 to repair: the run due at") == 2
        assert (await paste(node), (await type_in(node, "audit")).code) == (["rerun invoice"], 0)
        assert list_subjects(fleet)[-1] == "'invoice' has recovered"


@with_stores
@virtual
async def test_the_audit_names_who_has_left_a_night_out(setup):
    async with running(setup, *(each | {"onPaused": "skip"} for each in chain())) as (fleet, node):
        await fleet.nodes[0].do(Pause("invoice", DUE + 10, "ledger migration", by="ops"))
        await fleet.wait_until(20)
        audit = await type_in(node, "audit")
        line = "\ninvoice  2027-01-15T08:00:00Z  paused by ops (ledger migration), with 2 children\n"
        assert (audit.code, line in audit.text) == (0, True), audit.text


@pytest.mark.rotate("setup")
@with_one_store
@virtual
async def test_older_work_that_is_owed_fails_the_audit_of_a_period_that_ends_now(setup):
    async with after_a_failure(setup, jobs=[*chain(), step("sync", onMissed="skip")]) as (fleet, node):
        await fleet.wait_until(200)
        audit = await type_in(node, "audit --since 1m")
        assert (audit.code, "3 older occurrences are still not done" in audit.text) == (1, True)
        assert [(await type_in(node, f"audit --since 1m {more}")).code for more in ("sync", "--to 1s")] == [0, 0]
        assert (await paste(node, audit.commands[0]), (await type_in(node, "audit --since 1m")).code) == (
            ["rerun invoice"],
            0,
        )


@virtual
async def test_a_failure_is_shown_with_its_error():
    async with running("alone", step("invoice"), step("noisy")) as (fleet, node):
        fleet.script = lambda each: vars(each).update(stderr=b"a\nno ledger\n", exit_code=3 * (each.job == "invoice"))
        await fleet.wait_until(20)
        said = (await type_in(node, "audit")).text
        assert "invoice  2027-01-15T08:00:00Z  failed: exit 3 (no ledger)\n    cronstable rerun invoice " in said
        assert "failed: wrote to stderr; the work may be done, so check that before a rerun; " in said
        assert "`failsWhen: {producesStderr: false}` allows such output (no ledger)" in said


@virtual
async def test_rerun_calls_a_missed_night_missed():
    async with running("alone", step("invoice", onMissed="skip")) as (fleet, node):
        await node.stop()
        await fleet.wait_until(700)
        node = await fleet.start("a", wait=10)
        assert "(missed: no daemon was running" in (await type_in(node, "rerun invoice --dry-run")).text


# -- dismissals --------------------------------------------------------------------------------------------------------


@pytest.mark.rotate("setup")
@with_one_store
@pytest.mark.parametrize(
    ("command", "ran"),
    [
        ("rerun invoice --wait", ["invoice"]),
        ("rerun invoice --force", ["invoice"]),
        (f"backfill invoice --from {NIGHT} --to {NIGHT} --with-children", ["invoice"]),
        (f"backfill invoice --from {NIGHT} --to {NIGHT} --with-children --force", ["invoice"]),
        ("rerun charge", []),
        ("rerun receipts", []),
        (f"run charge --scheduled-at {NIGHT}", []),
        (f"run receipts --scheduled-at {NIGHT}", []),
        (f"run charge --scheduled-at {NIGHT} --force", ["charge"]),
        (f"backfill charge --from {NIGHT} --to {NIGHT}", []),
        (f"backfill charge --from {NIGHT} --to {NIGHT} --with-children --force", ["charge", "receipts"]),
    ],
)
@virtual
async def test_only_force_on_the_job_itself_starts_a_dismissed_occurrence(setup, command, ran):
    async with after_a_failure(setup) as (fleet, node):
        assert (await type_in(node, f"dismiss charge --scheduled-at {NIGHT} --reason 'by hand'")).code == 0
        said = (await type_in(node, command)).text
        await anyio.sleep(15)
        assert (list_successes(fleet), "dismissed" in said or "charge" in ran) == (ran, True), said


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize(("force", "charges"), [("", 1), ("--force", 2)])
@virtual
async def test_a_rerun_repeats_a_child_that_was_run_by_hand_only_by_force(setup, force, charges):
    async with after_a_failure(setup) as (fleet, node):
        await type_in(node, f"run charge --scheduled-at {NIGHT}")
        await anyio.sleep(10)
        result = await type_in(node, f"rerun invoice --wait {force}")
        assert (result.code, "not rerun: charge" in result.text) == (0, not force), result.text
        assert Counter(list_successes(fleet)) == {"invoice": 1, "charge": charges, "receipts": 1}


@virtual
async def test_a_follower_without_the_leaders_rows_points_to_the_leader():
    setups = MappingProxyType({"apart": {"election": "claims", "state": "local"}})
    async with after_a_failure("apart", setups=setups) as (_, node):
        result = await type_in(node, f"dismiss invoice --scheduled-at {NIGHT} --reason lost")
        assert (result.code, "send it to the leader, a" in result.text) == (1, True)


@virtual
async def test_an_audit_leaves_out_the_named_jobs_also_in_the_command_for_older_work():
    jobs = [step(name) for name in ("invoice", "sync", "mirror")]
    async with running("alone", *jobs, failures={(job["name"], 0) for job in jobs}) as (fleet, node):
        await fleet.wait_until(200)
        (older,) = (await type_in(node, "audit --since 1m --without sync --without mirror")).commands
        assert (await type_in(node, older)).commands == [f"rerun invoice --scheduled-at {NIGHT}"]
        assert (await type_in(node, f"{older} --without invoice")).code == 0


@with_one_store
@virtual
async def test_the_audit_says_where_the_history_of_a_new_job_begins(setup):
    async with running(setup, step("invoice")) as (fleet, node):
        await fleet.wait_until(20)
        said = (await type_in(node, "audit")).text
        assert re.search(r"\ninvoice: the history begins at 2027-01-15 07:59:\d\d UTC: the job is new\n", said)


@virtual
async def test_an_audit_after_a_new_schedule_does_not_read_the_whole_history(monkeypatch):
    read, counts = LongRowReader._read_stream, []

    async def count_rows(self, name, count, **keys):
        counts.append(count)
        return await read(self, name, count, **keys)

    async with running("alone", step("invoice", "30 * * * * * *")) as (fleet, node):
        await fleet.wait_until(1240)
        await deploy(fleet, [step("invoice", "10 * * * * * *")])
        await fleet.wait_until(1320)
        monkeypatch.setattr(LongRowReader, "_read_stream", count_rows)
        assert " 2 ok" in (await type_in(node, "audit --since 2m --until 1s")).text
        assert max(counts) < 20


# -- confirmations -----------------------------------------------------------------------------------------------------


async def interrupt(fleet):
    """Lose the leader during the first run, and start it again. Return the node to ask."""
    fleet.script = lambda process: setattr(process, "lasts", math.inf)
    await fleet.wait_until(5)
    fleet.script = lambda process: None
    fleet.nodes[0].kill()
    await fleet.start("a", wait=90)
    return fleet.nodes[1]


@pytest.mark.rotate("setup")
@with_one_store
@virtual
async def test_a_confirmed_run_is_done_and_its_children_start_once(setup):
    async with running(setup, *chain(alert=ALERT)) as (fleet, _):
        node = await interrupt(fleet)
        confirm, repeat = (await type_in(node, "audit")).commands
        assert (confirm, repeat.split()[::4]) == (
            f"dismiss invoice --scheduled-at {NIGHT} --succeeded",
            ["rerun", "--force"],
        )
        assert f"if it has succeeded: cronstable {confirm}\n" in template_variables(fleet.messages[0])["message"]
        first, second = [await type_in(node, f"{confirm} --reason 'seen at the bank'") for _ in range(2)]
        assert (first.code, "starting charge, receipts" in first.text, second.code) == (0, True, 1), first.text
        await anyio.sleep(70)
        assert [each.job for each in fleet.starts] == ["invoice", "charge", "receipts"]
        audit = await type_in(node, "audit")
        assert (audit.code, "3 due, 3 ok (" in audit.text) == (0, True)
        assert "confirmed by anonymous: seen at the bank" in (await type_in(node, "status")).text
        assert list_subjects(fleet)[-1] == "'invoice' has recovered"
        recovery, _, detail = template_variables(fleet.messages[-1])["message"].partition(". ")
        assert recovery.startswith("invoice has recovered after 1 failure since ")
        assert detail == f"anonymous has confirmed the run of {shorten(NIGHT)}: seen at the bank\n"
        assert "has already succeeded" in (await node.do(StartRun("invoice", "key", DUE, once=True))).reason


@pytest.mark.parametrize("choice", [0, 1])
@virtual
async def test_children_without_a_record_follow_a_rerun_but_not_a_confirmation(choice):
    async with running("peers", *chain()) as (fleet, _):
        node = await interrupt(fleet)
        commands = (await type_in(node, "audit")).commands
        said = (await type_in(node, commands[choice])).text
        await anyio.sleep(15)
        assert (len(commands), list_successes(fleet)) == (2, ["invoice", "charge", "receipts"] * choice)
        assert ("not started, because they may have run or were left out: charge, receipts" in said) == (not choice)
        assert (await type_in(node, "audit")).code == 1 - choice
