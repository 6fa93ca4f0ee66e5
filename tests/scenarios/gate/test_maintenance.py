"""Maintenance windows: nothing starts by itself inside one, and nothing is lost. Times are seconds after ``DUE``."""

from datetime import UTC, datetime

import pytest

from cronstable.api import Done, Pause, RerunOccurrence, StartRun
from tests.audits import take_account
from tests.daemons import DUE, REPORT, virtual
from tests.setups import Containers, Etcd, Guide, MachineOnDatabase, OneMachine, Split
from tests.terminal import type_in

START, END = 20, 120
LATER = 170


class Pair(Guide):
    machines = "ab"


class LeaseAlone(Pair):
    """A lease without a claim log, and a shared state store."""

    node_class = OneMachine.node_class

    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, **keys)
        self.election = "lease"

    locate_election, locate_state = OneMachine.locate_election, OneMachine.locate_state
    get_contents = OneMachine.get_contents


def on_both(test):
    return pytest.mark.rotate("setup")(pytest.mark.parametrize("setup", [OneMachine, Pair])(test))


def at(*seconds):
    return [{"at": datetime.fromtimestamp(DUE + second, UTC).isoformat()} for second in seconds]


def job(name, *seconds, **keys):
    return {"name": name, "command": name, **({"schedule": at(*seconds)} if seconds else {}), **keys}


def window(start=START, end=END, **keys):
    return [{"name": "db", "schedule": at(start), "for": end - start, **keys}]


def list_starts(site):
    """Return the scheduled times of each job's runs."""
    found = {}
    for run in site.starts:
        found.setdefault(run.job, []).append(run.at and run.at - DUE)
    return found


def list_inside(site, start=START, end=END):
    return [run.job for run in site.starts if start <= run.when - DUE < end]


async def list_undone(node):
    """Return the jobs that the audit lists as not done, with the causes."""
    account = await take_account(node, DUE)
    now = int(node.clock.now().wall)
    judged = ((name, history.judge(DUE, now)) for (name, _), (_, history) in account.items())
    return {(name, each.cause) for name, series in judged for each in series if each.standing == "not_done"}


def list_skips(node, name):
    return [(row.skip_reason, row.occurrences) for row in node.get_rows(name) if row.skip_reason]


async def edit_windows(site, windows):
    site.sections["maintenance"] = windows
    for node in site.running_nodes:
        await node.reload()


JOBS = (
    job("nightly", 30),
    job("child", after="nightly"),
    job("frequent", 10, 30, 60, 90),
    job("once", 30, 60, 90, onMissed="run-once"),
    job("all", 30, 60, 90, onMissed="run-all"),
    job("poller", 30, 60, 90, END, startingDeadlineSeconds=5),
    job("parent", 30, 60, 90),
    job("rarer-child", 65, after="parent"),
)
EXPECTED = {
    "nightly": [30],
    "child": [30],
    "frequent": [10, 90],
    "once": [90],
    "all": [30, 60, 90],
    "poller": [END],
    "parent": [60, 90],
    "rarer-child": [65],
}


async def do_nothing(site):
    pass


async def restart_each(site):
    await site.wait_until(70)
    for node in site.running_nodes:
        await site.restart(node)


async def kill_leader(site):
    await site.wait_until(70)
    leader = await site.wait_for_leader()
    leader.kill()
    await site.restart(leader)


async def stop_all(site, until=END - 15, since=START + 2):
    await site.wait_until(since)
    for node in site.running_nodes:
        await node.stop()
    await site.wait_until(until)
    await site.start_all()


def set_store(site, *, is_down):
    for server in site.servers:
        server.is_down = is_down


async def stop_store(site):
    await site.wait_until(START + 2)
    set_store(site, is_down=True)
    await site.wait_until(END - 25)
    set_store(site, is_down=False)


async def stop_store_and_reboot(site):
    await site.wait_until(START + 2)
    set_store(site, is_down=True)
    await site.wait_until(70)
    for node in site.running_nodes:
        node.kill()
        await site.restart(node)
    await site.wait_until(END - 25)
    set_store(site, is_down=False)


class OnDatabase(MachineOnDatabase):
    def __init__(self, *jobs, **keys):
        super().__init__(**keys)
        self.jobs = list(jobs)


RELEASE_STORIES = [
    *((Pair, story) for story in (restart_each, stop_all, stop_store)),
    *((setup, stop_store_and_reboot) for setup in (Etcd, Split, Containers)),
]
STORIES = [
    *((OneMachine, story) for story in (do_nothing, restart_each, kill_leader, stop_all)),
    *((OnDatabase, story) for story in (stop_store, stop_store_and_reboot)),
    *((Pair, story) for story in (do_nothing, kill_leader, stop_store_and_reboot)),
    *(pytest.param(*each, marks=pytest.mark.release) for each in RELEASE_STORIES),
]


@pytest.mark.parametrize(("setup", "story"), STORIES)
@virtual
async def test_each_job_makes_up_for_the_window_afterwards(setup, story):
    async with setup(*JOBS, maintenance=window(), defaults={"alert": REPORT}).running() as site:
        await site.start_all()
        await story(site)
        await site.wait_until(LATER)
        assert (list_inside(site), list_starts(site)) == ([], EXPECTED)
        assert [await list_undone(node) for node in site.running_nodes] == [set()] * len(site.machines)
        rows = [row for node in site.running_nodes for each in JOBS for row in await node.read_rows(each["name"])]
        assert [row for row in rows if row.missed] == []


@virtual
async def test_a_lease_without_a_claim_log_keeps_the_times_in_the_shared_store():
    async with LeaseAlone(*JOBS[2:5], maintenance=window()).running() as site:
        await site.start_all()
        await restart_each(site)
        await site.wait_until(LATER)
    assert (list_inside(site), list_starts(site)) == (
        [],
        {name: EXPECTED[name] for name in ("frequent", "once", "all")},
    )


@on_both
@pytest.mark.parametrize("since", [pytest.param(START - 5, marks=pytest.mark.release), 40])
@virtual
async def test_nodes_that_return_after_the_window_run_the_newest_time(setup, since):
    jobs = job("nightly", 30), job("hourly", 30, 130), job("uncovered", 50)
    sections = {"maintenance": window(jobs=["*ly"]), "cluster": {"catchUp": {"window": 20}}}
    if setup is OneMachine:
        del sections["cluster"]
    async with setup(*jobs, **sections).running() as site:
        site.state_keys = {"catchUpWindow": 0} if setup is OneMachine else {}
        await site.start_all()
        await stop_all(site, until=200, since=since)
        await site.wait_until(230)
        assert list_starts(site) == {"nightly": [30], "hourly": [130]}
        reason = "downtime" if setup is OneMachine else "outside-window"
        assert await list_undone(await site.wait_for_leader()) == {("uncovered", reason)}


@on_both
@virtual
async def test_work_from_before_the_window_waits_for_its_end(setup):
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 20}}
    jobs = (
        job("long", 10, pool="one"),
        job("child", after="long"),
        job("pooled", 11, pool="one"),
        job("failing", 10, onFailure=retry),
    )
    pools = {"one": {"limit": 1, "maxWaitSeconds": 40}}
    async with setup(*jobs, maintenance=window(), pools=pools, lasts=15).running() as site:
        site.failing.add("failing")
        await site.start_all()
        await site.wait_until(LATER)
    assert list_inside(site) == []
    assert list_starts(site) == {"long": [10], "child": [10], "pooled": [11], "failing": [10, 10]}
    assert site.starts[0].killed_by is None


@on_both
@virtual
async def test_a_boot_and_a_repeat_wait_too(setup):
    jobs = {**job("boot"), "schedule": "@reboot"}, job("killed", 10, onUnfinishedClaim="rerun")
    async with setup(jobs[1], maintenance=window(), lasts=30).running() as site:
        await site.start_all()
        await site.wait_until(START + 2)
        site.jobs = list(jobs)
        for node in site.running_nodes:
            node.kill()
        await site.start_all()
        await site.wait_until(LATER)
    assert (list_inside(site), list_starts(site)) == ([], {"killed": [10, 10], "boot": [None]})


@on_both
@virtual
async def test_a_start_by_hand_passes_and_a_rerun_waits(setup):
    async with setup(job("a", 10), job("b", 10), maintenance=window()).running() as site:
        site.failing.add("b")
        await site.start_all()
        await site.wait_until(40)
        leader = await site.wait_for_leader()
        assert isinstance(await leader.do(StartRun("a")), Done)
        assert isinstance(await leader.do(RerunOccurrence("b", DUE + 10)), Done)
        await site.wait_until(LATER)
    assert (list_inside(site), list_starts(site)) == (["a"], {"a": [10, None], "b": [10, 10]})


@on_both
@virtual
async def test_each_node_shows_a_postponed_time_as_waiting_and_can_cancel_it(setup):
    async with setup(job("a", 30), job("b", 30), maintenance=window()).running() as site:
        await site.start_all()
        await site.wait_until(100)
        node = min(site.running_nodes, key=lambda node: node.leads)
        assert await list_undone(node) == set()
        leader = await site.wait_for_leader()
        assert [each.scheduled_at for each in leader.snapshot().waiting["a"]] == [DUE + 30]
        assert len(leader.logged("job a: postponed until 2027-01-15T08:02:00Z (maintenance window db)")) == 1
        assert "another run for" in (await type_in(node, f"run a --scheduled-at {at(30)[0]['at']} --yes")).text
        assert (await type_in(node, "cancel a")).code == 0
        await site.wait_until(LATER)
        assert (list_skips(leader, "a"), leader.snapshot().waiting) == ([("cancelled", 1)], {})
    assert (list_inside(site), list_starts(site)) == (["a"], {"a": [30], "b": [30]})


@virtual
async def test_a_follower_does_not_list_a_time_that_still_waits_long_after_the_window():
    async with Pair(
        job("a", 10, 30, concurrencyPolicy="Forbid"), maintenance=window(end=40), lasts=200
    ).running() as site:
        await site.start_all()
        await site.wait_until(200)
        assert [await list_undone(node) for node in site.running_nodes] == [set(), set()]
        await site.wait_until(220)
    assert list_starts(site) == {"a": [10, 30]}


@on_both
@virtual
async def test_the_deadline_a_pause_and_a_window_that_only_mutes(setup):
    jobs = job("late", 30, startingDeadlineSeconds=60), job("paused", 30), job("waits", 22), job("muted", 30)
    windows = [*window(jobs=["late", "paused", "waits"]), *window(name="quiet", pause=False)]
    async with setup(*jobs, maintenance=windows).running() as site:
        await site.start_all()
        await site.wait_until(25)
        leader = await site.wait_for_leader()
        await leader.do(Pause("paused", DUE + 40))
        await leader.do(Pause("waits", DUE + 140))
        await site.wait_until(LATER)
        assert list_skips(leader, "late") == [("starting-deadline", 1)]
        assert list_skips(leader, "paused") == [("paused", 1)]
    assert [(run.job, round(run.when - DUE) // 10) for run in site.starts] == [("muted", 3), ("waits", 14)]


@on_both
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_removing_the_window_starts_what_it_has_postponed(setup, how):
    async with setup(job("a", 30), maintenance=window(end=3600)).running() as site:
        await site.start_all()
        await site.wait_until(END)
        if how == "reload":
            await edit_windows(site, [])
        else:
            site.sections["maintenance"] = []
            await stop_all(site, until=END + 5)
        await site.wait_until(END + 20)
    assert (list_inside(site), list_starts(site)) == ([], {"a": [30]})


@pytest.mark.parametrize("setup", [OnDatabase, Pair])
@pytest.mark.parametrize("has_rebooted", [False, True])
@virtual
async def test_a_window_that_is_removed_while_the_store_is_down_loses_nothing(setup, has_rebooted):
    end = 600  # beyond the catch-up window
    async with setup(job("a", 30), job("b", 40, 500, 550), maintenance=window(end=3600)).running() as site:
        await site.start_all()
        await site.wait_until(START + 2)
        set_store(site, is_down=True)
        await site.wait_until(70)
        for node in site.running_nodes if has_rebooted else ():
            node.kill()
            await site.restart(node)
        await site.wait_until(end)
        await edit_windows(site, [])
        await edit_windows(site, [])
        set_store(site, is_down=False)
        await site.wait_until(end + 50)
    assert list_starts(site) == {"a": [30], "b": [550]}


@pytest.mark.parametrize("setup", [OnDatabase, Pair])
@pytest.mark.parametrize("was_postponed", [False, True])
@virtual
async def test_a_time_that_may_have_started_does_not_start_again_in_a_new_window(setup, was_postponed):
    windows = window(end=40) if was_postponed else []
    async with setup(job("a", 30), maintenance=windows, lasts=60).running() as site:
        site.script = lambda process: set_store(site, is_down=True)  # The store never hears of the run.
        await site.start_all()
        await site.wait_until(50)
        for node in site.running_nodes:
            node.kill()
        site.delete_copies()
        site.sections["maintenance"] = window()
        set_store(site, is_down=False)
        await site.start_all()
        await site.wait_until(LATER)
    assert list_starts(site) == {"a": [30]}


@on_both
@virtual
async def test_run_all_keeps_the_newest_hundred_times(setup):
    keys = {"onMissed": "run-all", "schedule": {"every": "1s", "from": at(20)[0]["at"], "until": at(124)[0]["at"]}}
    async with setup(job("a", **keys), maintenance=window(end=130)).running() as site:
        await site.start_all()
        await site.wait_until(LATER)
        assert await list_undone(await site.wait_for_leader()) == {("a", "coalesced")}
    assert list_starts(site) == {"a": list(range(25, 125))}


@virtual
async def test_times_that_do_not_fit_into_the_claim_log_wait_for_room(monkeypatch):
    monkeypatch.setattr("cronstable.config.validation.queue_capacity.BACKLOG_BYTES_IN_LARGE_LOG", 150)
    async with Pair(*(job(f"job-{n}", 30) for n in range(8)), maintenance=window()).running() as site:
        await site.start_all()
        await site.wait_until(100)
        await site.restart(await site.wait_for_leader())
        await site.wait_until(LATER)
    assert (list_inside(site), list_starts(site)) == ([], {f"job-{n}": [30] for n in range(8)})


@virtual
async def test_each_node_makes_up_for_its_own_job_and_an_outage_starts_no_unclaimed_run():
    jobs = job("local", 30, 60, clusterPolicy="EveryNode"), job("eager", 30, 60, clusterPolicy="PreferLeader")
    async with Pair(*jobs, maintenance=window()).running() as site:
        await site.start_all()
        await stop_store_and_reboot(site)
        await site.wait_until(LATER)
    assert (list_inside(site), list_starts(site)) == ([], {"local": [60, 60], "eager": [60]})


@on_both
@virtual
async def test_a_chain_with_run_all_keeps_each_time_of_its_other_jobs(setup):
    jobs = job("top", 30, 60, 90), job("middle", after="top", onMissed="run-all"), job("bottom", after="middle")
    async with setup(*jobs, maintenance=window()).running() as site:
        await site.start_all()
        await site.wait_until(LATER)
        assert await list_undone(await site.wait_for_leader()) == set()
    assert (list_inside(site), list_starts(site)) == ([], {each["name"]: [30, 60, 90] for each in jobs})


@virtual
async def test_outside_a_window_a_job_writes_no_checkpoint():
    async with OneMachine(job("a", 0, 5, 10), maintenance=window()).running() as site:
        await site.start_all()
        await site.wait_until(LATER)
    assert [call for call in site.state_calls if call[1].startswith("append") and "catchup" in str(call)] == []
