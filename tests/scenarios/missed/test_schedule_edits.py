"""A time that both the old and the new schedule have survives the edit. One that only the new has was never due."""

import pytest

from tests.daemons import DUE, Fleet, virtual

CLUSTER = {"election": "claims", "cluster": {"catchUp": {"window": 150}}}
SETUPS = {"single": {"state": "local"}, "cluster": {"state": "shared", **CLUSTER}, "log-only": CLUSTER}
every_setup = pytest.mark.parametrize("setup", SETUPS)
CALENDARS = {"far": {"dates": ["2027-08-01"]}, "today": {"dates": ["2027-01-15"]}}
EVEN, ALL = {"schedule": "*/2 * * * *"}, {"schedule": "* * * * *"}
EDITS = {
    "calendar added": (EVEN, {**EVEN, "except": ["far"]}, [2, 4]),
    "calendar removed": ({**EVEN, "except": ["far"]}, EVEN, [2, 4]),
    "time added": ({"schedule": ["0 8 * * *", "2 8 * * *"]}, {"schedule": ["0 8 * * *", "2,3 8 * * *"]}, [2]),
    "time removed": ({"schedule": ["0 8 * * *", "2 8 * * *", "3 8 * * *"]}, {"schedule": ["0,3 8 * * *"]}, [3]),
    "zone": ({**EVEN, "timezone": "Europe/Berlin"}, EVEN, [2, 4]),
    "interval": ({"schedule": {"every": "2m"}}, {"schedule": {"every": "1m"}}, [2, 4]),
    "nothing in common": ({"schedule": "0,2 * * * *"}, {"schedule": "0,3 * * * *"}, []),
}


def job(keys, name="job", **more):
    return {"name": name, "command": "true", **keys, **more}


def make_fleet(setup, *jobs, **keys):
    return Fleet(*jobs, at=DUE - 20, calendars=CALENDARS, **{"lasts": 1, **SETUPS[setup], **keys})


def list_minutes(fleet):
    return [(start.at - DUE) // 60 for start in fleet.starts if start.job == "job"]


def count_missed(node):
    return sum(row.occurrences for row in node.get_rows() if row.missed)


async def restart(fleet, node, at, *jobs, how="stop"):
    await node.stop() if how == "stop" else node.kill()
    fleet.jobs = list(jobs)
    if not any("except" in each for each in jobs):
        fleet.sections.pop("calendars", None)
    await fleet.wait_until(at)
    return await fleet.start()


@pytest.mark.rotate("setup")
@every_setup
@pytest.mark.parametrize("edit", EDITS)
@virtual
async def test_a_restart_catches_up_the_times_that_both_schedules_have(setup, edit):
    old, new, common = EDITS[edit]
    async with make_fleet(setup, job(old, onMissed="run-all")).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(10)
        node = await restart(fleet, node, 310, job(new, onMissed="run-all"))
        await fleet.wait_until(350)
        assert (list_minutes(fleet), count_missed(node)) == ([0, *common], 0)


@pytest.mark.rotate("setup")
@every_setup
@virtual
async def test_what_a_removed_calendar_excluded_was_never_due(setup):
    async with make_fleet(setup, job({**EVEN, "except": ["today"]}, onMissed="run-all")).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(10)
        node = await restart(fleet, node, 310, job(EVEN, onMissed="run-all"))
        await fleet.wait_until(370)
        assert (list_minutes(fleet), count_missed(node)) == ([6], 0)


@pytest.mark.parametrize("setup", ["single", "cluster"])
@virtual
async def test_a_holiday_in_the_downtime_is_not_caught_up_when_the_restart_removes_its_date(setup):
    closed = job({**EVEN, "except": ["today"]}, onMissed="run-all")
    async with make_fleet(setup, closed).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(10)
        fleet.sections["calendars"] = {"today": {"dates": ["2027-08-01"]}}
        node = await restart(fleet, node, 650, closed)
        await fleet.wait_until(730)
        # The claim log has only the names of calendars, so a new leader starts what its window holds.
        assert (list_minutes(fleet), count_missed(node)) == ([12] if setup == "single" else [10, 12], 0)


@pytest.mark.rotate("setup")
@every_setup
@pytest.mark.parametrize("how", ["stop", "kill"])
@virtual
async def test_run_once_picks_the_newest_time_that_was_due(setup, how):
    async with make_fleet(setup, job(EVEN, onMissed="run-once")).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(130)
        node = await restart(fleet, node, 430, job(ALL, onMissed="run-once"), how=how)
        await fleet.wait_until(470)
        assert (list_minutes(fleet), count_missed(node)) == ([0, 2, 6], 1)


@every_setup
@virtual
async def test_without_on_missed_the_window_runs_them_and_the_rest_is_missed(setup):
    async with make_fleet(setup, job(EVEN)).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(10)
        node = await restart(fleet, node, 310, job(ALL))
        await fleet.wait_until(350)
        assert (list_minutes(fleet), count_missed(node)) == ([0, 4], 1)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["cluster", "log-only"])
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize("on_missed", ["skip", "run-once", "run-all"])
@virtual
async def test_an_edit_in_a_handover_gap_loses_nothing(setup, how, on_missed):
    old, new = (job({"schedule": f"{seconds} * * * * * *"}, onMissed=on_missed) for seconds in ("0", "0,1"))
    async with make_fleet(setup, old).running() as fleet:
        leader, follower = await fleet.start("a", wait=2), await fleet.start("b")
        await fleet.wait_until(59.5)
        leader.kill()
        await fleet.wait_until(62)
        assert not follower.leads
        if how == "reload":
            await follower.reload(new)
        else:
            await follower.stop()
            fleet.jobs = [new]
            follower = await fleet.start("b")
        await fleet.wait_until(125)
        assert [start.at - DUE for start in fleet.starts] == [0, 60, 120, 121]
        assert not [row for row in follower.get_rows() if row.skip_reason and row.key.scheduled_at > DUE]


@pytest.mark.rotate("setup")
@every_setup
@pytest.mark.parametrize("how", ["reload", "restart", "both"])
@virtual
async def test_a_backlog_keeps_the_times_that_the_new_schedule_has(setup, how):
    old, new = (job({"schedule": f"{times} 8 * * *"}, onMissed="run-all") for times in ("0-4", "0,1,2,4,30"))
    async with make_fleet(setup, old, lasts=20).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(30)
        node = await restart(fleet, node, 400, old)
        await fleet.wait_until(410)
        if how != "restart":
            await node.reload(new)
        if how != "reload":
            await node.stop()
            fleet.jobs = [new]
            await fleet.start()
        await fleet.wait_until(520)
        assert list_minutes(fleet) == [0, 1, 2, 4]


@pytest.mark.rotate("setup")
@every_setup
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_a_wait_survives_the_edit(setup, how):
    blocker = job({"schedule": "0 8 * * *"}, "blocker", pool="db")
    old, new = (job({"schedule": f"{times} 8 * * *"}, pool="db") for times in ("1", "1,30"))
    async with make_fleet(setup, blocker, old, lasts=100, pools={"db": {"limit": 1}}).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(70)
        await node.reload(blocker, new) if how == "reload" else await restart(fleet, node, 0, blocker, new)
        await fleet.wait_until(130)
        assert list_minutes(fleet) == [1]
