"""A pause through any node stops the job in the whole cluster, and its answer says what holds."""

import json

import anyio
import pytest

from cronstable.api import Done, MuteJobs, NoSuchJob, Pause, PauseJobs, Refused, Resume, ResumeJobs, UnmuteJobs
from cronstable.testing.clock import VirtualClock, until
from cronstable_daemon.engine.gate.pauses import CHANGES_KEPT, MAX_JOB_RECORDS
from tests.daemons import DUE, Fleet, Node, make_job, virtual
from tests.scenarios.peers import Peer

EVERY_SECOND = "* * * * * * *"
HOUR = DUE + 3600


def make_fleet(*names, **keys):
    return Fleet(*(make_job(name, EVERY_SECOND) for name in names or ["job"]), **{"election": "claims", **keys})


async def start_all(fleet, names="abc"):
    nodes = [await fleet.start(name) for name in names]
    await anyio.sleep(30)
    return nodes


async def list_started(fleet, seconds):
    """Return the jobs that start from now on for ``seconds``."""
    before = len(fleet.starts)
    await anyio.sleep(seconds)
    return {start.job for start in fleet.starts[before:]}


@pytest.mark.slow
@pytest.mark.parametrize(("state", "index"), [(None, 0), (None, 1), ("local", 2), ("shared", 1)])
@virtual
async def test_a_confirmed_pause_holds_and_every_node_shows_it(state, index):
    async with make_fleet(state=state).running() as fleet:
        nodes = await start_all(fleet)
        asked = fleet.clock.now().wall
        assert (await nodes[index].do(Pause("job", HOUR, "why"))).confirmed
        assert fleet.clock.now().wall < asked + 6
        assert not await list_started(fleet, 6)
        assert [node.snapshot().paused["job"].note for node in nodes] == ["why"] * 3
        assert (await nodes[index - 1].do(Resume("job"))).confirmed
        assert await list_started(fleet, 1.5) == {"job"}
        await anyio.sleep(5)
        assert not any(node.snapshot().paused for node in nodes)


@virtual
async def test_a_pause_is_confirmed_only_after_a_spawn_that_had_passed_its_last_check():
    async with make_fleet().running() as fleet:
        fleet.script = lambda process: setattr(process, "spawning", 0.9)
        (a,) = await start_all(fleet, "a")
        await fleet.wait_until(40.2)
        assert (await a.do(Pause("job", HOUR))).confirmed
        assert fleet.clock.now().wall >= fleet.starts[-1].when + 0.9


@pytest.mark.slow
@virtual
async def test_the_log_keeps_a_pause_through_trims_and_the_loss_of_every_node():
    jobs = make_job("job", "*/2 * * * * * *"), make_job("other", "*/2 * * * * * *")
    async with Fleet(*jobs, election="claims").running() as fleet:
        a, b = await start_all(fleet, "ab")
        assert (await b.do(Pause("job", HOUR))).confirmed
        last = max(fleet.lease.records)
        await until(lambda: min(fleet.lease.records) > last, within=600, every=10)
        a.kill()
        b.kill()
        fleet.lease.entries.clear()
        await anyio.sleep(100)
        before = len(fleet.starts)
        c = await fleet.start("c", wait=30)
        assert {start.job for start in fleet.starts[before:]} == {"other"}
        assert {row.skip_reason for row in c.get_rows()} == {"paused"}
        late = await fleet.start("d", wait=11)
        assert set(late.snapshot().paused) == {"job"}


@pytest.mark.slow
@virtual
async def test_a_pause_that_no_leader_hears_is_not_confirmed_and_spreads_later():
    async with make_fleet().running() as fleet:
        _, b = await start_all(fleet, "ab")
        b.cut_off = True
        done = await b.do(Pause("job", HOUR))
        assert (done.confirmed, done.message.split(":")[0]) == (False, "not confirmed")
        await anyio.sleep(60)
        b.heal()
        await anyio.sleep(16)
        assert not await list_started(fleet, 5)


@virtual
async def test_the_request_of_a_killed_node_does_not_undo_a_later_resume():
    async with make_fleet().running() as fleet:
        a, b = await start_all(fleet, "ab")
        fleet.tasks.start_soon(b.do, Pause("job", HOUR))
        await anyio.sleep(0.01)
        b.kill()
        await until(lambda: a.snapshot().paused, within=6)
        assert (await a.do(Resume("job"))).confirmed
        await a.stop()
        assert any(b"asks" in entry for entry in fleet.lease.entries.values())
        await fleet.start("c", wait=20)
        assert await list_started(fleet, 2) == {"job"}


@pytest.mark.slow
@pytest.mark.parametrize("skew", [-30, 30])
@virtual
async def test_the_later_command_wins_whatever_the_clocks_say(skew):
    async with make_fleet().running() as fleet:
        a = await fleet.start("a")
        b = await fleet.start("b", clock=VirtualClock.of_loop(wall=fleet.clock.now().wall + skew), wait=30)
        for first, second in [(a, b), (b, a)]:
            assert (await first.do(Pause("job", HOUR))).confirmed
            assert (await second.do(Resume("job"))).confirmed
            assert await list_started(fleet, 20) == {"job"}
            assert (await first.do(Resume("job"))).confirmed
            assert (await second.do(Pause("job", HOUR))).confirmed
            assert not await list_started(fleet, 20)


@pytest.mark.slow
@virtual
async def test_patterns_cover_later_jobs_and_yield_to_a_later_resume():
    async with make_fleet("db-1", "db-2", "web", "mail").running() as fleet:
        a, b = await start_all(fleet, "ab")
        assert await b.do(PauseJobs(("web", "nope"), (), HOUR)) == NoSuchJob("nope")
        assert await b.do(PauseJobs(("web",), ("x*",), HOUR)) == NoSuchJob("x*")
        assert isinstance(await b.do(ResumeJobs((), ())), Refused)
        done = await b.do(PauseJobs(("web",), ("db-*",), HOUR))
        assert (done.detail, done.confirmed) == (3, True)
        await a.reload(*fleet.jobs, make_job("db-3", EVERY_SECOND))
        assert await list_started(fleet, 3) == {"mail"}
        await b.do(Resume("db-2"))
        assert await list_started(fleet, 3) == {"mail", "db-2"}
        await b.do(ResumeJobs((), ("*",)))
        assert len(await list_started(fleet, 3)) == 5


@pytest.mark.slow
@virtual
async def test_pausing_many_jobs_is_one_record_that_outlasts_a_restart():
    jobs = [make_job(f"job-{index}", "0 0 1 1 *") for index in range(1000)]
    async with Fleet(*jobs, state="local").running() as fleet:
        node = await fleet.start()
        await node.do(Pause("job-1", HOUR))
        assert await node.do(PauseJobs((), ("*",), HOUR)) == Done(1000)
        await node.do(Resume("job-2"))
        assert isinstance(await node.do(ResumeJobs(tuple(job.name for job in jobs), ())), Refused)
        await node.stop()
        streams = {name for name in fleet.get_contents().streams if name.startswith("pause")}
        assert streams == {"pauses", "paused/job-1", "paused/job-2"}
        paused = (await fleet.start(wait=1)).snapshot().paused
        assert (len(paused), "job-2" in paused) == (999, False)


@virtual
async def test_a_full_book_refuses_to_confirm_but_takes_resumes():
    async with Fleet(*(make_job(f"job-{n}", "0 0 1 1 *") for n in range(40)), election="claims").running() as fleet:
        (a,) = await start_all(fleet, "a")
        answers = [await a.do(Pause(job.name, HOUR, "x" * 500)) for job in fleet.jobs]
        assert answers[25].confirmed
        assert (answers[-1].confirmed, "no room" in answers[-1].message) == (False, True)
        assert len(a.snapshot().paused) == 40
        assert (await a.do(ResumeJobs((), ("*",)))).confirmed
        assert not a.snapshot().paused
        assert (await a.do(Pause("job-39", HOUR, "x" * 500))).confirmed


@pytest.mark.slow
@virtual
async def test_a_later_record_in_a_jobs_stream_ends_the_pause_of_a_pattern():
    async with make_fleet("job", "other", state="shared").running() as fleet:
        a, b = await start_all(fleet, "ab")
        await b.do(PauseJobs((), ("*",), HOUR))
        (record,) = fleet.read_stream("paused/job")
        assert (record["kind"], record["until"]) == ("pause", HOUR)
        fleet.add_record("paused/job", {"kind": "resume", "at": record["at"] - 5, "job": "job"})
        await anyio.sleep(15)
        assert set(a.snapshot().paused) == {"other"}
        assert await list_started(fleet, 2) == {"job"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hold", "release", "shown", "count"),
    [
        pytest.param(PauseJobs, ResumeJobs, "paused", 4, id="pause"),
        pytest.param(PauseJobs, ResumeJobs, "paused", MAX_JOB_RECORDS + 1, id="large pause"),
        pytest.param(MuteJobs, UnmuteJobs, "muted", 4, id="mute"),
    ],
)
@virtual
async def test_a_change_for_several_jobs_outlasts_many_later_ones_for_other_jobs(hold, release, shown, count):
    listed = [f"listed-{index}" for index in range(count)]
    jobs = (make_job(name, "0 0 1 1 *") for name in (*listed, "deployed-1", "deployed-2"))
    async with Fleet(*jobs, state="local").running() as fleet:
        node = await fleet.start()
        await node.do(hold((), ("listed-*",), HOUR))
        await node.do(release(tuple(listed[:2]), ()))
        for _ in range(CHANGES_KEPT + 1):
            await node.do(hold((), ("deployed-*",), HOUR))
            await node.do(release((), ("deployed-*",)))
        assert set(getattr(node.snapshot(), shown)) == set(listed[2:])
        await node.stop()
        node = await fleet.start(wait=5)
        assert set(getattr(node.snapshot(), shown)) == set(listed[2:])


async def deploy_often(*nodes, times):
    for index in range(times):
        node = nodes[index % len(nodes)]
        await node.do(MuteJobs((), ("deployed-*",), HOUR))
        await node.do(UnmuteJobs((), ("deployed-*",)))
        await anyio.sleep(1)


def make_fleet_without_election():
    """Only the store carries the changes from node to node."""
    return Fleet(*(make_job(name, "0 0 1 1 *") for name in ("listed-1", "deployed-1")), state="shared")


@pytest.mark.slow
@virtual
async def test_a_mute_outlasts_the_changes_of_nodes_that_take_turns():
    async with make_fleet_without_election().running() as fleet:
        a, b = await start_all(fleet, "ab")
        await a.do(MuteJobs((), ("listed-*",), HOUR))
        for index in range(8):
            await deploy_often(a, b, times=CHANGES_KEPT // 4)
            newcomer = await fleet.start(f"new-{index}", wait=20)
            assert [set(node.snapshot().muted) for node in (a, b, newcomer)] == [{"listed-1"}] * 3
            await newcomer.stop()
        assert len(fleet.read_stream("mutes")) < 2 * CHANGES_KEPT


@pytest.mark.slow
@virtual
async def test_a_node_that_missed_an_unmute_does_not_bring_the_mute_back():
    async with make_fleet_without_election().running() as fleet:
        a, b = await start_all(fleet, "ab")
        await a.do(MuteJobs((), ("listed-*",), HOUR))
        await anyio.sleep(20)
        b.state_down = True
        await a.do(UnmuteJobs((), ("listed-*",)))
        await deploy_often(a, times=CHANGES_KEPT)
        assert set(b.snapshot().muted) == {"listed-1"}
        b.state_down = False
        await anyio.sleep(120)
        assert [set(node.snapshot().muted) for node in (a, b)] == [set(), set()]


@pytest.mark.slow
@virtual
async def test_an_idle_cluster_writes_no_bulletin_and_reads_once_per_node_in_five_seconds():
    class Counted(Node):
        async def reach_election(self, point, operation):
            calls.append(operation)
            await super().reach_election(point, operation)

    calls = []
    async with Fleet(make_job(), election="claims").running() as fleet:
        fleet.node_class = Counted
        nodes = await start_all(fleet)
        await nodes[1].do(Pause("job", HOUR))
        await anyio.sleep(40)
        calls.clear()
        await anyio.sleep(100)
        assert (calls.count("put_entry"), fleet.lease.entries) == (0, {})
        assert calls.count("entries") <= 3 * 21


@virtual
async def test_a_node_that_stops_removes_its_bulletin_and_damaged_ones_are_ignored():
    async with make_fleet().running() as fleet:
        bulletin = {"node": "x", "token": "x", "job_set": "", "pauses": "", "book": [[1]], "sketch": ["AA==", "AA=="]}
        junk = [b"\xff", b"[]", b'{"bulletin": 1}', json.dumps({"bulletin": bulletin}).encode()]
        fleet.lease.entries.update(enumerate(junk))
        a, b = await fleet.start("a"), await fleet.start("b", wait=6)
        assert len(fleet.lease.entries) == len(junk) + 2
        await b.stop()
        assert len(fleet.lease.entries) == len(junk) + 1
        assert (await a.do(Pause("job", HOUR))).confirmed


@pytest.mark.parametrize(("state", "words"), [(None, "this node only"), ("shared", "through the state store")])
@virtual
async def test_without_a_claim_log_the_answer_says_what_holds(state, words):
    async with make_fleet(election="lease", state=state).running() as fleet:
        _, b = await start_all(fleet, "ab")
        done = await b.do(Pause("job", HOUR))
        assert (done.confirmed, words in done.message) == (False, True)
        await anyio.sleep(15)
        assert bool(await list_started(fleet, 2)) == (state is None)


@pytest.mark.slow
@virtual
async def test_peers_pass_a_pause_on_and_the_answer_names_them():
    async with make_fleet(election="scripted").running() as fleet:
        fleet.node_class = Peer
        nodes = [await fleet.start(name) for name in "abc"]
        await anyio.sleep(40)
        nodes[2].cut_off = True
        done = await nodes[1].do(Pause("job", HOUR))
        assert (done.confirmed, done.message.endswith("known to a, b")) == (False, True)
        assert not await list_started(fleet, 40)
        late = await fleet.start("d")
        await anyio.sleep(6)
        assert set(late.snapshot().paused) == {"job"}


@virtual
async def test_a_node_that_joins_by_a_reload_learns_of_the_pauses():
    async with Fleet(make_job()).running() as fleet:
        b = await fleet.start("b", wait=1)
        fleet.election = "claims"
        (a,) = await start_all(fleet, "a")
        await a.do(Pause("job", HOUR))
        await b.reload()
        await anyio.sleep(16)
        assert set(b.snapshot().paused) == {"job"}
