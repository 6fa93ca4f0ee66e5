"""The list has blocked and paused work, and `rerun --to-repair` works through it."""

import json
import re
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import Reason
from cronstable_daemon.builtin.web.endpoints import periods
from cronstable_daemon.engine.recorder import RunRecorder
from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import deploy, expect, job, running, with_stores
from tests.terminal import type_in

ONCE, THRICE = "0 8 * * *", "0-2 8 * * *"
EACH = {"onMissed": "run-all", "concurrencyPolicy": "Queue"}
KEPT = {**EACH, "onPaused": "repair"}
DROPPED = {**EACH, "onPaused": "skip"}
rotating = pytest.mark.rotate("setup")


async def rerun(node, arguments="", left=0):
    """Return the job and the minute of each run that the command starts. A second call must start nothing."""
    starts, found = node.fleet.starts, []
    for _ in range(2):
        before = len(starts)
        code, text = await type_in(node, f"rerun --to-repair {arguments}")
        assert (code, text.splitlines()[-1].split()[0]) == (int(left > 0), str(left)), text
        found.append([(each.job, (each.at - DUE) // 60) for each in starts[before:] if each.attempt])
    assert not found[1]
    return found[0]


async def succeed(node, line):
    result = await type_in(node, line)
    assert result.code == 0, result.text
    await anyio.sleep(6)
    return result.text


@rotating
@with_stores
@virtual
async def test_it_goes_oldest_first_and_parents_first_through_several_plans(setup, monkeypatch):
    monkeypatch.setattr(periods, "PLANNED_PER_JOB", 2)
    jobs = job("mail", after="charge"), job("charge", THRICE, **EACH), job("held", THRICE, onlyIfLastSucceeded=True)
    async with running(setup, *jobs, failures={("held", 0), *(("charge", n) for n in range(3))}) as (fleet, node):
        await fleet.wait_until(135)
        assert "not in the plan" not in await succeed(node, "rerun --to-repair --dry-run")
        text = await succeed(node, "rerun '*' --dry-run")
        assert "--to-repair --dry-run`: mail, charge, held" in text
        await expect(node, 7)
        assert await rerun(node, "'ch*'") == [(name, n) for n in range(3) for name in ("charge", "mail")]
        assert await rerun(node) == [("held", 0)]
        await expect(node, 0)


@virtual
async def test_a_job_that_still_fails_is_tried_once_for_each_time():
    async with running("alone", job("charge", THRICE, **EACH), job("mail", after="charge")) as (fleet, node):
        fleet.failing = {"charge"}
        await fleet.wait_until(135)
        code, text = await type_in(node, "rerun --to-repair --json")
        assert (code, json.loads(text[text.index("{") :])["to_repair"], len(fleet.starts)) == (1, 6, 6)
        for line in "rerun", "rerun --to-repair --force", "rerun --to-repair --scheduled-at 08:00", "run mail --repair":
            assert (await type_in(node, line)).code == 2


@virtual
async def test_what_may_have_succeeded_is_left_with_its_children():
    jobs = job("charge", THRICE, **EACH), job("mail", after="charge")
    async with running("alone", *jobs, failures={("charge", 1)}) as (fleet, node):
        fleet.lasts = 20
        await fleet.wait_until(5)
        node.kill()
        fleet.lasts = 1
        node = await fleet.start("a", wait=130)
        assert await rerun(node, left=2) == [("charge", 1), ("mail", 1)]
        assert "paste it only once" in (await expect(node, 2)).text
        assert "if charge has succeeded:" in (await type_in(node, "audit mail")).text


@rotating
@with_stores
@pytest.mark.parametrize("how", ["restart", "rename", "run backup", "dismiss sync --scheduled-at 08:00:00Z --reason x"])
@virtual
async def test_a_blocked_job_stays_listed_after_its_parent_has_recovered(setup, how):
    jobs = [job("sync", "*/2 0-1 8 * * * *"), job("backup", ONCE) | {"after": "sync", "command": "backup"}]
    async with running(setup, *jobs, failures={("sync", 0)}) as (fleet, node):
        await fleet.wait_until(130)
        name = "dump" if how == "rename" else "backup"
        if how in ("restart", "rename"):
            node = await deploy(fleet, [jobs[0], jobs[1] | {"name": name}], how.replace("rename", "reload"))
            await anyio.sleep(30)
        audit = await expect(node, 1)
        assert audit.commands[0] == "rerun sync --scheduled-at 2027-01-15T08:00:00+00:00"
        assert ("blocked: sync failed (dump was called backup)" in audit.text) == (how == "rename")
        assert re.search("sync failed.*; 1 to repair: the run due at", await succeed(node, "status"))
        assert "the plan has 2 occurrences" in await succeed(node, "rerun --to-repair --dry-run")
        if " " in how:
            await succeed(node, how.replace("08:", "2027-01-15T08:"))
        else:
            assert await rerun(node) == [("sync", 0), (name, 0)]
        await expect(node, 0)


@virtual
async def test_a_blocked_grandchild_names_the_job_that_has_failed():
    jobs = job("export", ONCE, **EACH), job("invoice", after="export"), job("mail", after="invoice")
    async with running("alone", *jobs, failures={("export", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        assert (await expect(node, 3)).text.count("blocked: export failed") == 2
        first, *_, last = (await succeed(node, "why mail")).splitlines()
        assert first.startswith("mail was blocked at 2027-01-15 08:00 UTC: export failed")
        assert last.startswith("To repair (export runs first, and then mail): cronstable rerun export")


@virtual
async def test_why_has_the_command_for_a_time_that_a_later_success_has_taken_off_the_list():
    async with running("alone", job("sync", THRICE), failures={("sync", 0)}) as (fleet, node):
        await fleet.wait_until(70)
        *_, fact, command = (await succeed(node, "why sync 2027-01-15T08:00Z")).splitlines()
        assert fact == "sync has succeeded since, so that time is not on the list to repair."
        assert command.startswith("To run it anyway: cronstable rerun sync --scheduled-at 2027-01-15T08:00:00")


@virtual
async def test_a_child_of_two_recovered_parents_gets_both_reruns():
    jobs = job("x", THRICE), job("y", THRICE), job("sum", ONCE) | {"after": ["x", "y"]}
    async with running("alone", *jobs, failures={("x", 0), ("y", 0)}) as (fleet, node):
        await fleet.wait_until(130)
        assert await rerun(node) == [("x", 0), ("y", 0), ("sum", 0)]


@virtual
async def test_a_rare_child_is_listed_if_an_overlap_has_dropped_its_parent():
    jobs = job("sync", THRICE, concurrencyPolicy="Forbid"), job("backup", "1 8 * * *") | {"after": "sync"}
    async with running("alone", *jobs) as (fleet, node):
        fleet.lasts = 70
        await fleet.wait_until(200)
        await expect(node, 1)
        assert await rerun(node) == [("sync", 1), ("backup", 1)]


@virtual
async def test_a_blocked_job_outlasts_the_history_of_its_parent(monkeypatch):
    monkeypatch.setattr("cronstable_daemon.engine.state.history.MAX_SEARCHED_ROWS", 10)
    jobs = [job("sync", "*/2 0-1 8 * * * *"), job("backup", ONCE) | {"after": "sync"}]
    async with running("alone", *jobs, failures={("sync", 0)}, kept=10) as (fleet, node):
        await fleet.wait_until(130)
        node = await deploy(fleet, jobs, "restart")
        assert await rerun(node, left=1) == []
        await succeed(node, (await expect(node, 1)).commands[0])
        await expect(node, 0)


@rotating
@with_stores
@pytest.mark.parametrize(
    ("paused", "keys", "repaired"),
    [("charge", KEPT, 2), ("invoice", EACH, 3), ("--all", EACH, 3), ("invoice", DROPPED, 0), ("invoice", {}, 0)],
)
@virtual
async def test_the_times_of_a_pause_are_to_repair_once_it_is_over(setup, paused, keys, repaired):
    jobs = job("invoice", THRICE, **keys), job("charge", after="invoice", **keys), job("mail", after="charge", **keys)
    async with running(setup, *jobs) as (fleet, node):
        await succeed(node, f"pause {paused} --for 1h")
        await fleet.wait_until(20)
        await succeed(node, f"pause {paused} --for 70s")
        await fleet.wait_until(75)
        await expect(node, 0)
        await fleet.wait_until(135)
        await expect(node, 2 * repaired)
        assert await rerun(node) == [(each["name"], n) for n in range(2) for each in jobs[3 - repaired :]]


@rotating
@with_stores
@virtual
async def test_the_key_revives_no_old_pause_and_outlasts_an_edit(setup):
    async with running(setup, job("charge", THRICE, **DROPPED)) as (fleet, node):
        await succeed(node, "pause charge --for 40s")
        await fleet.wait_until(20)
        await deploy(fleet, [job("charge", THRICE, **KEPT)])
        assert "rerun --to-repair" in await succeed(node, "pause charge --for 1h")
        await fleet.wait_until(70)
        await succeed(node, "resume charge")
        await expect(node, 1)
        node = await deploy(fleet, [job("collect", "0 9 * * *", **KEPT)], "restart")
        await anyio.sleep(30)
        await expect(node, 1)
        assert await rerun(node) == [("collect", 1)]


@pytest.mark.parametrize(("paused", "left", "started"), [("charge", 2, []), ("mail", 1, [("charge", 0)])])
@virtual
async def test_a_paused_job_is_left_and_its_printed_repair_is_safe_twice(paused, left, started):
    jobs = job("charge", ONCE, **EACH), job("mail", after="charge")
    async with running("alone", *jobs, failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(10)
        await succeed(node, f"pause {paused} --for 1h")
        command = (await expect(node, 2)).commands[0]
        assert await rerun(node, left=left) == started
        for line in f"resume {paused}", command, command:
            await type_in(node, line)
            await anyio.sleep(10)
        assert [each.job for each in fleet.starts] == ["charge", "charge", "mail"]


@rotating
@pytest.mark.parametrize("setup", ["shared store", "peers"])
@virtual
async def test_a_confirmation_and_a_rerun_reach_another_node(setup):
    clean = job("clean", THRICE, clusterPolicy="EveryNode", **EACH)
    async with running(setup, clean, failures={("clean", 0), ("clean", 1)}) as (fleet, node):
        await fleet.wait_until(130)
        await succeed(node, "dismiss clean --scheduled-at 2027-01-15T08:00:00Z --succeeded --node a")
        assert sorted(await rerun(node)) == [("clean", 0), ("clean", 1), ("clean", 1)]


@rotating
@with_stores
@virtual
async def test_a_printed_manual_run_is_safe_twice_and_the_children_follow(setup):
    charge, mail = job("charge", ONCE, **EACH), job("mail", after="charge")
    async with running(setup, charge, mail, failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        fleet.failures = ()
        await deploy(fleet, [job("check", ONCE), charge | {"after": "check"}, mail])
        (command,) = (await expect(node, 2)).commands
        assert command.startswith("run charge ")
        await succeed(node, command)
        assert (await type_in(node, command)).code == 1
        assert [each.job for each in fleet.starts] == ["charge", "charge", "mail"]
        await expect(node, 0)


@pytest.mark.parametrize(("forgotten", "left", "started"), [("charge", 2, []), ("mail", 1, [("charge", 0)])])
@virtual
async def test_a_time_with_an_unknown_fate_is_not_started(forgotten, left, started):
    keys = {"onUnfinishedClaim": "rerun"}
    async with running("alone", job("charge", ONCE, **keys), job("mail", after="charge", **keys)) as (fleet, node):
        fleet.state_keys = {"catchUpWindow": "1m"}
        await node.stop()
        await fleet.wait_until(100)
        record_gap = RunRecorder.record_gap

        def forget(recorder, skipped, first, last, count, reason, *more):
            reason = Reason.FATE_UNKNOWN if skipped.name == forgotten else reason
            return record_gap(recorder, skipped, first, last, count, reason, *more)

        with patch.object(RunRecorder, "record_gap", forget):
            node = await fleet.start("a", wait=10)
        assert await rerun(node, left=left) == started


def make_chain(middle="charge"):
    return [job("invoice", ONCE, **EACH), job(middle, after="invoice") | {"command": "pay"}, job("mail", after=middle)]


@virtual
async def test_a_blocked_child_keeps_the_repair_of_its_renamed_parent():
    async with running("alone", *make_chain(), failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        await deploy(fleet, make_chain("cards"))
        assert [each.split()[1] for each in (await expect(node, 2)).commands] == ["cards"]


@rotating
@with_stores
@virtual
async def test_the_rerun_of_a_child_is_refused_until_its_ancestor_is_repaired(setup):
    async with running(setup, *make_chain(), failures={("invoice", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        repair = "cronstable rerun invoice --scheduled-at 2027-01-15T08:00:00+00:00"
        for line in "rerun charge", "rerun mail --dry-run", "rerun charge mail":
            code, text = await type_in(node, line)
            assert (code, f"needs invoice, which failed; to repair: {repair}" in text) == (1, True), text
        fleet.failures = ()
        await succeed(node, "run invoice --scheduled-at 2027-01-15T08:00:00Z --wait")
        await succeed(node, "rerun charge --wait")
        assert [each.job for each in fleet.starts] == ["invoice", "invoice", "charge", "mail"]


@virtual
async def test_status_shows_the_node_and_the_cause_of_what_is_to_repair():
    jobs = job("sync", "0,1 8 * * *"), job("mail", after="sync")
    async with running("shared store", *jobs, failures={("sync", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        await succeed(node, "run sync --wait")
        assert re.search(r"\nfailed +sync .* a +exit 3\n", await succeed(node, "status"))
        await succeed(node, "pause mail --for 40s")
        await fleet.wait_until(110)
        assert re.search(r"\nblocked +mail .* blocked: sync failed; 1 to repair: ", await succeed(node, "status"))


@virtual
async def test_the_plan_leaves_out_what_waits_for_a_paused_job():
    async with running("alone", *make_chain(), failures={("invoice", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        await succeed(node, "pause charge")
        text = await succeed(node, "rerun --to-repair --dry-run")
        assert "not in the plan: mail for 2027-01-15 08:00 UTC (charge is paused)" in text
        assert await rerun(node, left=2) == [("invoice", 0)]


@virtual
async def test_it_waits_for_the_children_of_a_paused_job_that_has_succeeded():
    async with running("alone", *make_chain(), failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        await succeed(node, "pause invoice")
        fleet.lasts = 20
        assert await rerun(node) == [("charge", 0), ("mail", 0)]


@virtual
async def test_it_waits_for_a_rerun_below_a_paused_job_that_delays_another_rerun():
    jobs = job("invoice", THRICE, **EACH), job("charge", after="invoice"), job("mail", after="charge")
    async with running("alone", *jobs, failures={("invoice", 1), ("mail", 0)}) as (fleet, node):
        await fleet.wait_until(135)
        await succeed(node, "pause charge")
        fleet.lasts = 20
        text = (await type_in(node, "rerun --to-repair")).text
        assert "] mail for 2027-01-15 08:00 UTC: ok" in text
        assert "] invoice for 2027-01-15 08:01 UTC: ok" in text


@virtual
async def test_it_does_not_wait_for_a_child_whose_other_parent_is_paused():
    jobs = *make_chain()[:2], job("rates", ONCE, **EACH), job("mail", after=["charge", "rates"])
    async with running("alone", *jobs, failures={("invoice", 0), ("rates", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        await succeed(node, "pause charge")
        assert sorted(await rerun(node, left=2)) == [("invoice", 0), ("rates", 0)]


@virtual
async def test_the_plan_for_one_job_says_that_its_children_run_too_and_counts_the_rest():
    jobs = *make_chain(), job("rates", ONCE, **EACH)
    async with running("alone", *jobs, failures={("invoice", 0), ("rates", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        text = await succeed(node, "rerun --to-repair invoice")
        assert "the jobs that these reruns unblock run too" in text
        assert "[1/3] invoice" in text
        assert text.endswith(
            "0 to repair in invoice; 1 more to repair in other jobs, see `cronstable audit --to-repair`\n"
        )


@pytest.mark.parametrize("away", [2, 25])
@virtual
async def test_a_restarted_node_counts_its_run_that_the_new_leader_has_closed(away):
    async with running("shared store", job("charge", "0,1 8 * * *", **EACH), failures={("charge", 0)}) as (fleet, _):
        fleet.lasts = 20
        await fleet.wait_until(66)
        fleet.nodes[0].kill()
        await anyio.sleep(away)
        await expect(await fleet.start("a", wait=60), 2)


@rotating
@with_stores
@virtual
async def test_it_waits_for_a_time_that_another_person_is_repairing(setup):
    jobs = job("charge", THRICE, onMissed="run-all"), job("mail", after="charge")
    async with running(setup, *jobs, failures={("charge", 0), ("charge", 1)}) as (fleet, node):
        await fleet.wait_until(135)
        fleet.lasts = 20
        await succeed(node, "rerun charge --scheduled-at 2027-01-15T08:00:00Z")
        assert await rerun(node) == [("mail", 0), ("charge", 1), ("mail", 1)]


@pytest.mark.parametrize("second", [21, 23])
@virtual
async def test_each_node_lists_a_paused_time_as_soon_as_the_resume_is_confirmed(second):
    async with running("shared store", job("charge", ONCE, **KEPT)) as (fleet, node):
        await succeed(node, "pause charge --for 1h")
        await fleet.wait_until(second)
        assert (await type_in(fleet.nodes[0], "resume charge")).code == 0
        assert await rerun(node) == [("charge", 0)]
