"""`audit --to-repair` lists what needs a person, and `status` and the dashboard's documents count the same."""

from types import MappingProxyType

import anyio
import pytest

from cronstable.testing.clock import VirtualClock
from tests.daemons import DUE, REPORT, pass_hours, virtual
from tests.scenarios.audit.cluster import deploy, everywhere, expect, job, running, with_stores
from tests.terminal import type_in

HOURLY = "0 * * * *"
EACH = {"onMissed": "run-all"}
TOLERANT = {"alert": {"afterFailures": 3, **REPORT}}


def retried(count):
    return {"onFailure": {"retry": {"maximumRetries": count, "initialDelay": 25, "backoffMultiplier": 1}}}


async def repair(node, count):
    """Paste the commands of one audit, which must leave nothing. Return their first two words."""
    node.fleet.failures, node.fleet.failing = (), set()
    commands = (await expect(node, count)).commands
    for command in commands:
        assert (result := await type_in(node, command)).code == 0, (command, result.text)
    await anyio.sleep(15)
    await expect(node, 0)
    return [" ".join(each.split()[:2]) for each in commands]


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_it_lists_unrecovered_jobs_and_then_owed_work(setup):
    jobs = job("charge", **EACH), job("receipts", after="charge"), job("sync"), job("feed"), job("backup", HOURLY)
    failures = {("charge", 0), ("sync", 1), ("feed", 1), ("feed", 2), ("backup", 0)}
    async with running(setup, *jobs, failures=failures) as (fleet, node):
        await fleet.wait_until(135)
        assert (await type_in(node, "audit --to-repair --since 1s")).text.endswith(
            "to repair: charge (1), receipts (1), backup (1), feed (1)\n4 to repair\n"
        )
        assert (await type_in(node, "audit --to-repair '*c*' --without charge")).text.endswith("\n2 to repair\n")
        if fleet.state:
            assert await repair(node, 4) == ["rerun backup", "rerun feed", "rerun charge"]
        else:
            await expect(node, 4)


@pytest.mark.rotate("setup")
@with_stores
@virtual
async def test_an_incident_without_an_occurrence_to_rerun_is_dismissed(setup):
    jobs = job("ledger", HOURLY, onlyIfLastSucceeded=True), job("tool", "@manual")
    async with running(setup, *jobs, failures={("ledger", 0)}) as (fleet, node):
        await fleet.wait_until(15)
        fleet.failing = {"tool"}
        for line in "run tool", "dismiss ledger --scheduled-at 2027-01-15T08:00:00Z --reason lost":
            assert (await type_in(node, line)).code == 0
        await anyio.sleep(15)
        assert "held by onlyIfLastSucceeded" in (await expect(node, 2)).text
        assert await repair(node, 2) == ["dismiss ledger", "dismiss tool"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["shared store", "peers"])
@virtual
async def test_a_job_on_every_node_is_repaired_on_each(setup):
    async with running(setup, job("clean", HOURLY, clusterPolicy="EveryNode"), failures={("clean", 0)}) as (
        fleet,
        node,
    ):
        await fleet.wait_until(15)
        assert await repair(node, 2) == ["rerun clean"] * 2


@pytest.mark.parametrize(
    ("keys", "counts"),
    [
        (retried(1), {10: 0, 40: 1, 70: 1}),
        (retried(-1), {10: 1}),
        (TOLERANT, {10: 0, 70: 0, 130: 1}),
        (TOLERANT | retried(1), {100: 0, 130: 0, 160: 1, 190: 1}),
    ],
)
@virtual
async def test_a_failure_counts_once_it_is_past_the_retries_and_the_tolerance(keys, counts):
    async with running("alone", job("sync", **{"alert": REPORT, **keys})) as (fleet, node):
        fleet.failing = {"sync"}
        for second, count in counts.items():
            await fleet.wait_until(second)
            await expect(node, count)
            assert len(fleet.messages) == count, "the alert agrees"


@virtual
async def test_a_stuck_job_is_listed():
    async with running("alone", job("sync", concurrencyPolicy="Forbid")) as (fleet, node):
        await fleet.wait_until(130)
        fleet.lasts = 9999
        await fleet.wait_until(1000)
        audit = await expect(node, 1)
        assert (audit.commands, "stuck: a run has lasted" in audit.text) == (["logs sync"], True)


@pytest.mark.parametrize(("keys", "code"), [({}, 0), (EACH, 3)])
@virtual
async def test_a_short_history_matters_only_for_a_job_that_can_owe_work(keys, code):
    async with running("alone", job("often", "* * * * * * *", **keys), kept=10) as (fleet, node):
        await fleet.wait_until(60.5)
        lines = "audit", "audit --to-repair", "audit --to-repair --allow-short-history", "audit --to-repair --since 5s"
        assert [(await type_in(node, line)).code for line in lines] == [code, code, 0, 0]


@virtual
async def test_a_restart_without_a_store_can_hide_a_failure_until_the_next_run():
    jobs = [job("backup", HOURLY), job("sync")]
    async with running("alone without a store", *jobs, failures={("backup", 0)}) as (fleet, _):
        await fleet.wait_until(50)
        audit = await type_in(await deploy(fleet, jobs, "restart"), "audit --to-repair")
        assert (audit.code, audit.text.partition(":")[0]) == (3, "The list of what to repair is incomplete\nbackup")


@pytest.mark.parametrize(("edit", "days"), [({}, 800), ({"enabled": False}, 300), ({"name": "collect"}, 300)])
@virtual
async def test_owed_work_is_listed_long_after_its_time(edit, days):
    charge = job("charge", "0 8 15 1 *", **EACH)
    async with running("alone", charge, failures={("charge", 0)}) as (fleet, _):
        await fleet.wait_until(10)
        await (await deploy(fleet, [charge | edit])).stop()
        fleet.clock = VirtualClock.of_loop(wall=DUE + days * 86_400)
        audit = await type_in(await fleet.start("a", wait=30), "audit --to-repair")
        assert (audit.code, len(audit.commands), audit.text.splitlines()[-1]) == (1, 1, "1 to repair")
        assert "--scheduled-at 2027-01-15T08:00:00" in audit.commands[0]


@virtual
async def test_no_limit_is_advised_for_the_collected_rows_of_a_former_name():
    async with running("alone", job("export", "0 8 * * *")) as (fleet, node):
        await fleet.wait_until(10)
        fleet.state_keys = MappingProxyType({"gcGraceSeconds": 86_400})
        await deploy(fleet, [job("upload", "0 8 * * *")])
        await pass_hours(node, 75)
        assert not fleet.read_stream("runs/export")
        await node.stop()  # Its memory still has the row.
        node = await fleet.start("a", clock=node.clock, wait=10)
        text = (await type_in(node, "audit --since 7d")).text
        assert ("an edit has lost the earlier rows" in text, "maxRunsPerJob" in text) == (True, False), text


@virtual
async def test_wrong_arguments_are_reported(monkeypatch):
    monkeypatch.setenv("CRONSTABLE_JOB_NAME", "of-another-cluster")
    async with running("alone", job("sync")) as (_, node):
        for line in "audit", "audit --to-repair":
            code, text = await type_in(node, f"{line} --without sync --without 'syn*'")
            assert (code, text.count("--without"), "no job has the exact name 'syn*'" in text) == (0, 1, True)
        unknown = "Error: no job matches 'snyc'; did you mean 'sync'?\n"
        assert await type_in(node, "audit --to-repair snyc") == (1, unknown)
        assert (await type_in(node, "audit --to-repair --until 1h")).code == 2


@pytest.mark.parametrize(("line", "total"), [("audit", "in all: 13 not done"), ("audit --to-repair", "13 to repair")])
@virtual
async def test_a_long_report_ends_with_the_owed_work_and_the_total(monkeypatch, line, total):
    monkeypatch.setenv("CRONSTABLE_JOB_NAME", "morning")
    jobs = job("billing", HOURLY, **EACH), *(job(f"feed-{n}", "1 * * * *") for n in range(12))
    async with running("alone", *jobs) as (fleet, node):
        fleet.failing = {each["name"] for each in jobs}
        await fleet.wait_until(70)
        *_, counts, last = (await type_in(node, line)).text.splitlines()
        assert (counts.split(", ")[0], last) == ("to repair: billing (1)", total)
