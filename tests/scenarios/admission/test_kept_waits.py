"""Work that waits for a pool, a parent or its own job survives a pause, a restart, a kill and an edit."""

import anyio
import pytest

from cronstable.api import Done, Pause, PauseJobs, Refused, Resume, ResumeJobs, StartRun
from cronstable.model.admission import MAX_WAITING
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import LASTING, SETUPS, Flow, child, job, list_skips

ONE = {"db": {"limit": 1}}
TELL = {"alert": {**REPORT, "onMissed": True}}


def at(*seconds):
    """Return an hourly schedule with these seconds after ``DUE``."""
    return [f"{second % 60} {second // 60 % 60} * * * * *" for second in seconds]


def list_runs(flow, name):
    return [(start.at - DUE, round(start.when - DUE)) for start in flow.starts if start.job == name]


def list_times(flow, name):
    return [start.at - DUE for start in flow.starts if start.job == name]


def list_documents(flow):
    return [name for contents in flow.stores.values() for name in contents.documents if name.startswith("waits/")]


async def replace_node(flow, node, how, *jobs):
    """End a daemon and start its successor, with other jobs if any are given. A successor in a cluster is first."""
    flow.jobs = list(jobs or flow.jobs)
    successor = await flow.start("b") if flow.election else None
    if how == "kill":
        node.kill()
    else:
        await node.stop()
    return successor or await flow.start("b" if how == "rename" and flow.state == "shared" else "a")


# -- pauses


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize("ends", ["by hand", "by itself"])
@virtual
async def test_a_pause_holds_what_waits_and_stops_the_timeout_of_its_pool(election, state, ends):
    jobs = [*(job(name, pool="db") for name in "abc"), child("d", "a")]
    flow = Flow(*jobs, election=election, state=state, pools={"db": {"limit": 1, "maxWaitSeconds": 25}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(2)
        await node.do(PauseJobs((), ("*",), DUE + (1000 if ends == "by hand" else 100)))
        await flow.wait_until(99)
        assert {name: waits[0].reason for name, waits in node.snapshot().waiting.items()} == dict.fromkeys(
            "bcd", "the job is paused"
        )
        await flow.wait_until(100)
        if ends == "by hand":
            await node.do(ResumeJobs((), ("*",)))
        await flow.wait_until(200)
        assert sorted(flow.timeline) == [("a", 0), ("b", 100), ("c", 110), ("d", 100)]


@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_a_paused_job_does_not_hold_up_its_pool_and_skips_only_the_times_in_the_pause(election, state):
    jobs = [job("a", pool="db"), job("b", at(0, 30), pool="db"), job("c", pool="db")]
    flow = Flow(*jobs, election=election, state=state, pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(2)
        await node.do(Pause("b", DUE + 50))
        await flow.wait_until(100)
        assert flow.timeline == [("a", 0), ("c", 10), ("b", 50)]
        assert [(row.key.scheduled_at - DUE, row.skip_reason) for row in node.get_rows("b")] == [
            (30, "paused"),
            (0, None),
        ]


@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_a_pause_between_the_admission_and_the_spawn_loses_nothing(election, state):
    flow = Flow(job("a", pool="db"), job("b", pool="db"), election=election, state=state, pools=ONE)
    flow.prepare = 0.4
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(10.6)
        await node.do(Pause("b", DUE + 1000))
        confirmed_at = flow.clock.now().wall
        await flow.wait_until(50)
        await node.do(Resume("b"))
        await flow.wait_until(100)
        (start,) = [start for start in flow.starts if start.job == "b"]
        assert not confirmed_at < start.when < DUE + 50


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), LASTING)
@virtual
async def test_a_wait_outlasts_a_restart_inside_a_pause(election, state):
    flow = Flow(job("a", pool="db"), job("b", pool="db"), election=election, state=state, pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(2)
        await node.do(Pause("b", DUE + 200))
        await replace_node(flow, node, "stop")
        await flow.wait_until(300)
        assert flow.timeline == [("a", 0), ("b", 200)]


# -- restarts


@pytest.mark.rotate("keys")
@pytest.mark.parametrize(("election", "state"), [*LASTING, (None, "shared")])
@pytest.mark.parametrize("how", ["stop", "rename", "kill"])
@pytest.mark.parametrize("keys", [{"pool": "db"}, {"concurrencyPolicy": "Queue"}], ids=["pool", "queue"])
@virtual
async def test_a_waiting_run_starts_once_on_the_next_daemon_and_after_the_active_one(election, state, how, keys):
    flow = Flow(job("a", at(0, 2), **keys), lengths={"a": 30}, election=election, state=state, pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        assert ("a" in node.snapshot().queued) is ("pool" not in keys)
        await replace_node(flow, node, how)
        await flow.wait_until(200)
        assert (list_times(flow, "a"), flow.most_at_once, list_documents(flow)) == ([0, 2], 1, [])


@virtual
async def test_a_stop_between_the_admission_and_the_spawn_loses_nothing():
    flow = Flow(job("a"), state="local")
    flow.prepare = 0.4
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(0.2)
        await replace_node(flow, node, "stop")
        await flow.wait_until(60)
        assert [row.outcome for row in await flow.nodes[-1].read_rows("a")] == ["success"]


@virtual
async def test_a_frozen_daemon_does_not_start_the_wait_that_another_has_taken():
    flow = Flow(job("a", pool="db"), job("b", pool="db"), state="shared", pools=ONE)
    async with flow.running():
        frozen = await flow.start("a")
        await flow.wait_until(5)
        frozen.pause()
        await flow.start("b")
        await flow.wait_until(40)
        frozen.heal()
        await flow.wait_until(100)
        assert [start.node for start in flow.starts if start.job == "b"] == ["b"]


@pytest.mark.parametrize("is_killed", [False, True])
@virtual
async def test_a_stored_wait_starts_only_when_the_store_is_back_and_holds_up_no_other_run(is_killed):
    jobs = [job("a", pool="db"), job("b", pool="db"), job("c", at(20), pool="db")]
    flow = Flow(*jobs, state="local", pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        node.state_down = True
        await flow.wait_until(50)
        assert flow.timeline == [("a", 0), ("c", 20)]
        if is_killed:
            await replace_node(flow, node, "kill")
        node.state_down = False
        await flow.wait_until(100)
        assert (list_times(flow, "b"), list_documents(flow)) == ([0], [])


@pytest.mark.parametrize("down_at", [5, 9.99])
@virtual
async def test_a_wait_for_the_store_ends_at_the_limit_of_its_pool(down_at):
    jobs = [job("a", pool="db"), job("b", pool="db")]
    flow = Flow(*jobs, state="local", pools={"db": {"limit": 1, "maxWaitSeconds": 25}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(down_at)
        node.state_down = True
        await flow.wait_until(26)
        assert [why for why, _ in list_skips(node, "b")] == ["wait-expired"]
        node.state_down = False
        await flow.wait_until(100)
        assert (flow.timeline, list_documents(flow)) == ([("a", 0)], [])


@virtual
async def test_a_queued_run_is_missed_if_its_job_moves_to_a_node_that_shares_no_log():
    flow = Flow(job("a", at(0, 2), concurrencyPolicy="Queue", **TELL), election="scripted")
    async with flow.running():
        await flow.start()
        await flow.wait_until(5)
        flow.leader = "b"
        await flow.wait_until(60)
        assert list_times(flow, "a") == [0]
        assert [row.skip_reason for row in flow.nodes[0].get_rows("a")] == [None, "wait-abandoned"]
        assert len(flow.messages) == 1


# -- taking turns


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize("policy", ["Forbid", "Queue"])
@pytest.mark.parametrize("limit", [1, 2])
@virtual
async def test_the_waiting_runs_of_one_job_take_turns(election, state, policy, limit):
    blockers = [job(f"long-{n}", pool="db") for n in range(limit)]
    jobs = [*blockers, job("a", at(1, 3, 5, 7), pool="db", concurrencyPolicy=policy)]
    flow = Flow(*jobs, lengths={"a": 2}, election=election, state=state, pools={"db": {"limit": limit}})
    async with flow.running():
        await flow.start()
        await flow.wait_until(60)
        assert list_runs(flow, "a") == [(1, 10), (3, 12), (5, 14), (7, 16)]


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize(
    ("policy", "times", "skip"), [("Forbid", [0], "concurrency-forbid"), ("Queue", [0, 2], "queue-full")]
)
@pytest.mark.parametrize("keys", [{}, {"pool": "db"}], ids=["alone", "pool"])
@virtual
async def test_a_time_that_falls_into_a_run_is_still_skipped(election, state, policy, times, skip, keys):
    flow = Flow(job("a", at(0, 2, 4), concurrencyPolicy=policy, **keys), election=election, state=state, pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(60)
        assert list_times(flow, "a") == times
        assert {row.skip_reason for row in node.get_rows("a")} == {None, skip}


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize("first", ["manual", "scheduled"])
@virtual
async def test_manual_and_scheduled_runs_share_the_one_place_of_queue(election, state, first):
    flow = Flow(job("a", at(0, 4), concurrencyPolicy="Queue"), election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(2 if first == "manual" else 6)
        answer = await node.do(StartRun("a"))
        await flow.wait_until(60)
        assert isinstance(answer, Done if first == "manual" else Refused)
        assert flow.timeline == [("a", 0), ("a", 10)]


@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_the_starting_deadline_does_not_end_a_wait_under_queue(election, state):
    flow = Flow(
        job("a", at(0, 2), concurrencyPolicy="Queue", startingDeadlineSeconds=3), election=election, state=state
    )
    async with flow.running():
        await flow.start()
        await flow.wait_until(60)
        assert list_runs(flow, "a") == [(0, 0), (2, 10)]


@pytest.mark.slow
@pytest.mark.rotate("election")
@pytest.mark.parametrize("election", [None, "claims"])
@virtual
async def test_a_stuck_pool_and_its_children_leave_capacity_for_other_jobs(election):
    polls = [job(f"poll-{n}", "* 0 * * * * *", pool="db") for n in range(50)]
    others = [job("export", at(50, 51, 52), pool="other"), child("invoice", "export")]
    jobs = [job("stuck", at(-10), pool="db"), *polls, *(child(f"use-{n}", f"poll-{n}") for n in range(10)), *others]
    flow = Flow(*jobs, lengths={"stuck": 1000}, election=election, pools={**ONE, "other": {"limit": 1}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(100)
        assert list_times(flow, "invoice") == [50, 51, 52]
        assert sum(map(len, node.snapshot().waiting.values())) <= MAX_WAITING + 60
        assert node.get_rows("poll-0")[-1].skip_reason == "too-many-waiting"


# -- edits


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("edit", [[], [job("old")], [job("new", at(100), pool="db")]], ids=["gone", "left", "renamed"])
@virtual
async def test_a_run_keeps_its_permit_when_the_next_leader_has_other_jobs(state, edit):
    waiting = job("vacuum", pool="db")
    flow = Flow(job("old", pool="db"), waiting, lengths={"old": 30}, election="claims", state=state, pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await replace_node(flow, node, "stop", waiting, *edit)
        await flow.wait_until(60)
        assert ([name for name, _ in flow.timeline], flow.most_at_once) == (["old", "vacuum"], 1)


@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_a_run_keeps_its_permit_when_its_job_leaves_the_pool(election, state):
    flow = Flow(job("a", pool="db"), job("b", pool="db"), election=election, state=state, pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(2)
        await node.reload(job("a"), job("b", pool="db"))
        await flow.wait_until(60)
        assert flow.timeline == [("a", 0), ("b", 10)]


async def apply_edit(flow, node, how, jobs):
    if how == "reload":
        await node.reload(*jobs)
        return node
    return await replace_node(flow, node, "stop", *jobs)


EDITS = [(*setup, "reload") for setup in SETUPS] + [(*setup, "restart") for setup in LASTING]


@pytest.mark.rotate("election", "state", "how")
@pytest.mark.parametrize(("election", "state", "how"), EDITS)
@pytest.mark.parametrize("fails", [False, True])
@virtual
async def test_children_follow_the_run_of_a_parent_that_is_renamed_meanwhile(election, state, how, fails):
    def describe(parent):
        always = {"job": parent, "when": "always"}
        children = [child("report", "other", parent), child("tidy", always), job("late", at(3), after=[parent])]
        return [job("other"), job(parent), *children]

    bad = {("export", 0)} if fails else ()
    flow = Flow(*describe("export"), lengths={"export": 30}, bad=bad, election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await apply_edit(flow, node, how, describe("export-orders"))
        await flow.wait_until(100)
        children = flow.timeline[2:]
        assert sorted(name for name, _ in children) == (["tidy"] if fails else ["late", "report", "tidy"])
        assert min(when for _, when in children) >= 30


@pytest.mark.rotate("election", "state", "how")
@pytest.mark.parametrize(("election", "state", "how"), EDITS)
@pytest.mark.parametrize("moved_to", [[-900], [15], [1800], [0, 15]], ids=["earlier", "later", "ahead", "added"])
@pytest.mark.parametrize("fails", [False, True])
@virtual
async def test_a_child_looks_at_the_occurrence_that_its_moved_parent_really_had(election, state, how, moved_to, fails):
    report = job("report", at(400), after=["import"])
    bad = {("import", 0)} if fails else ()
    flow = Flow(job("import"), report, bad=bad, election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(200)
        node = await apply_edit(flow, node, how, [job("import", at(*moved_to)), report])
        await flow.wait_until(460)
        assert list_times(flow, "import") == [0]
        assert [row.skip_detail for row in node.get_rows("report")] == ["import failed" if fails else None]


@virtual
async def test_an_older_success_does_not_stand_in_for_a_result_that_is_lost():
    flow = Flow(job("import", at(0, 100)), job("report", at(200), after=["import"]), state="local")
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(50)
        node.state_down = True
        await flow.wait_until(150)
        flow.disks[node.name].clear()  # The node's copy has the row.
        node = await replace_node(flow, node, "kill")
        await flow.wait_until(300)
        assert [row.missed for row in node.get_rows("report")] == [True]


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize("is_paused", [False, True])
@virtual
async def test_the_child_of_a_skipped_parent_is_missed_unless_the_skip_was_asked_for(election, state, is_paused):
    jobs = [job("a", pool="db"), job("b", pool="db"), child("c", "b", **TELL)]
    flow = Flow(*jobs, election=election, state=state, pools={"db": {"limit": 1, "maxWaitSeconds": 4}})
    async with flow.running():
        node = await flow.start()
        if is_paused:
            await node.do(Pause("b", DUE + 100))
        await flow.wait_until(60)
        expected = ("not-admitted", "b has no result") if is_paused else ("missed-by-rule", "b was missed")
        assert (list_skips(node, "c"), len(flow.messages)) == ([expected], 0 if is_paused else 1)


@virtual
async def test_a_wait_outlasts_a_restart_although_a_fast_clock_had_skipped_its_time():
    flow = Flow(job("parent", at(100, 200)), child("child", "parent"), job("tick", "*/2 * * * * * *"), state="local")
    flow.lengths["tick"] = 0
    flow.state_keys = {"catchUpWindow": 0}
    async with flow.running():
        node = await flow.start()
        flow.clock.step_wall(600)
        await anyio.sleep(2)
        flow.clock.step_wall(-600)
        await flow.wait_until(101)
        await replace_node(flow, node, "stop")
        await flow.wait_until(120)
        assert list_times(flow, "child") == [100]
