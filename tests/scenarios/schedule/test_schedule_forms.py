"""Whole daemons with intervals, lists, single times, @manual and calendars."""

from datetime import UTC, datetime

import pytest

from cronstable.api import StartRun
from cronstable.testing.clock import run_virtual
from cronstable_daemon.lifecycle import reload
from tests.calendars import add_ranges
from tests.daemons import DUE, REPORT, Fleet

SETUPS = {
    "alone": {"state": "local"},
    "claims": {"election": "claims", "state": "shared"},
    "lease": {"election": "lease", "state": "shared"},
}
each_setup = pytest.mark.parametrize("setup", ["alone", "claims"])


def iso(second):
    return datetime.fromtimestamp(DUE + second, UTC).isoformat()


def job(schedule, **keys):
    return {"name": "job", "command": "true", "schedule": schedule, **keys}


def closed(*ranges):
    return {"closed": {"ranges": [f"{iso(start)} {iso(end)}" for start, end in ranges]}}


def with_calendar(setup, *ranges, **keys):
    fleet = Fleet(job({"every": "1m"}, **{"except": ["closed"]}, **keys), calendars=closed(*ranges), **SETUPS[setup])
    fleet.plugins = add_ranges(fleet.plugins)
    return fleet


def with_only_on(setup, *ranges, **keys):
    """Return a fleet whose job has the same times as that of ``with_calendar``."""
    edges = [-600, *(edge for each in ranges for edge in each), 86_400]
    calendars = closed(*zip(edges[::2], edges[1::2], strict=True))
    fleet = Fleet(job({"every": "1m"}, onlyOn=["closed"], **keys), calendars=calendars, **SETUPS[setup])
    fleet.plugins = add_ranges(fleet.plugins)
    return fleet


each_key = pytest.mark.parametrize("make_fleet", [with_calendar, with_only_on])


def starts(fleet):
    return [None if start.at is None else start.at - DUE for start in fleet.starts]


@pytest.mark.rotate("setup")
@each_setup
def test_a_list_runs_at_boot_and_once_at_each_time_also_across_a_restart(setup):
    async def scenario():
        value = ["@reboot", "* * * * *", {"every": "40s"}, {"at": iso(50)}]
        async with Fleet(job(value), **SETUPS[setup]).running() as fleet:
            node = await fleet.start()
            await fleet.wait_until(51)
            booted = starts(fleet).count(None)
            await node.stop()
            await fleet.start()
            await fleet.wait_until(125)
            assert (booted, [at for at in starts(fleet) if at is not None]) == (1, [0, 40, 50, 60, 80, 120])

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@each_setup
def test_a_manual_job_is_never_due_but_is_retried_and_alerted_on(setup):
    async def scenario():
        retry = {"maximumRetries": 2, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
        manual = job("@manual", onFailure={"retry": retry}, alert=REPORT, sla={"lateAfterSeconds": 1}, onLate=REPORT)
        async with Fleet(manual, **SETUPS[setup]).running() as fleet:
            fleet.failing = {"job"}
            node = await fleet.start()
            await fleet.wait_until(130)
            assert (fleet.starts, fleet.messages) == ([], [])
            await node.do(StartRun("job"))
            await fleet.wait_until(150)
            assert (starts(fleet), [message.event for message in fleet.messages]) == ([None] * 3, ["onFailure"])

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@each_setup
def test_catch_up_runs_a_missed_single_time_once(setup):
    async def scenario():
        async with Fleet(job({"at": iso(60)}, onMissed="run-once"), **SETUPS[setup]).running() as fleet:
            for second in (0, 400, 800):
                await fleet.wait_until(second)
                node = await fleet.start(wait=30)
                await node.stop()
            assert starts(fleet) == [60]

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@each_setup
@each_key
def test_excluded_times_are_neither_run_nor_late_nor_caught_up(setup, make_fleet):
    async def scenario():
        keys = {"onMissed": "run-all", "sla": {"lateAfterSeconds": 20}, "onLate": REPORT}
        async with make_fleet(setup, (60, 180), (300, 600), **keys).running() as fleet:
            node = await fleet.start()
            await fleet.wait_until(190)
            await node.stop()
            await fleet.wait_until(610)
            await fleet.start(wait=30)
            assert (sorted(starts(fleet)), fleet.messages) == ([0, 180, 240, 600], [])

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@each_setup
def test_new_dates_apply_from_the_reload_on(setup):
    async def scenario():
        async with with_calendar(setup, (60, 600), sla={"lateAfterSeconds": 20}, onLate=REPORT).running() as fleet:
            node = await fleet.start()
            await fleet.wait_until(125)
            fleet.sections["calendars"] = closed((240, 300))
            await node.reload()
            await fleet.wait_until(310)
            assert (starts(fleet), fleet.messages) == ([0, 180, 300], [])
            assert node.logged("the job set is unchanged")
            assert node.logged("the dates of the calendar closed have changed")

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("how", ["reload, then kill", "stop, then edit"])
def test_removing_past_dates_does_not_catch_them_up(setup, how):
    async def scenario():
        async with with_calendar(setup, (60, 240), onMissed="run-all").running() as fleet:
            node = await fleet.start()
            await fleet.wait_until(235)
            fleet.sections["calendars"] = closed()
            if how == "stop, then edit":
                await node.stop()
            else:
                await node.reload()
                await fleet.wait_until(237)
                node.kill()
            await fleet.wait_until(250)
            await fleet.start(wait=40)
            assert starts(fleet) == [0, 240]

    run_virtual(scenario)


@each_key
def test_excluded_time_does_not_count_towards_a_missing_success(make_fleet):
    async def scenario():
        keys = {"sla": {"maxTimeSinceSuccessSeconds": 200}, "onLate": REPORT}
        async with make_fleet("alone", (90, 3690), **keys).running() as fleet:
            await fleet.start()
            await fleet.wait_until(100)
            fleet.failing = {each["name"] for each in fleet.jobs}
            await fleet.wait_until(3850)
            assert fleet.messages == []
            await fleet.wait_until(3910)
            assert [message.event for message in fleet.messages] == ["onLate"]

    run_virtual(scenario)


def test_new_dates_do_not_restart_the_wait_for_a_success():
    async def scenario():
        keys = {"sla": {"maxTimeSinceSuccessSeconds": 200}, "onLate": REPORT}
        async with with_calendar("alone", (600, 900), **keys).running() as fleet:
            fleet.failing = {each["name"] for each in fleet.jobs}
            node = await fleet.start()
            await fleet.wait_until(150)
            fleet.sections["calendars"] = closed((600, 1200))
            await node.reload()
            await fleet.wait_until(270)
            assert [message.event for message in fleet.messages] == ["onLate"]

    run_virtual(scenario)


@pytest.mark.parametrize(("names", "loads"), [(["closed"], 2), ([], 0)])
def test_calendars_are_loaded_again_unasked(monkeypatch, names, loads):
    monkeypatch.setattr(reload, "CALENDAR_REFRESH", 200.0)

    async def scenario():
        fleet = with_calendar("alone")
        fleet.jobs[0]["except"] = names
        async with fleet.running():
            node = await fleet.start()
            await fleet.wait_until(600)
            assert len(node.logged("reloaded")) == loads

    run_virtual(scenario)
