"""A run that its daemon ends unasked is reported once, and repeated like any interrupted run."""

import math
import signal

import pytest

from cronstable.api import Drain
from tests.daemons import DUE, REPORT, Fleet, virtual

GRACE = "interrupted: the daemon was stopping, and its grace period of 2 s was over"
CLUSTERS = pytest.mark.parametrize(
    ("election", "state"), [("claims", None), ("claims", "local"), ("claims", "shared"), ("lease", "shared")]
)


def make_fleet(*others, election=None, state=None, first_lasts=math.inf, **keys):
    """Return a fleet whose job is due once. Its first attempt does not end by itself, and later ones take 3 s."""
    job = {"name": "job", "command": "true", "schedule": "0 * * * *", "onFailure": REPORT, "onPermanentFailure": REPORT}
    fleet = Fleet(job | keys, *others, election=election, state=state)
    fleet.shutdown_grace = 2
    fleet.script = lambda run: setattr(run, "lasts", first_lasts if (run.job, run.attempt) == ("job", 0) else 3)
    return fleet


def list_reports(fleet):
    return [(message.event, message.record.fail_reason) for message in fleet.messages]


def list_starts(fleet):
    return [(start.job, start.attempt) for start in fleet.starts]


def expect_reports(reason, *, is_final):
    return [("onFailure", reason), *([("onPermanentFailure", reason)] if is_final else [])]


@pytest.mark.rotate("policy")
@pytest.mark.parametrize("policy", ["skip", "rerun"])
@pytest.mark.parametrize(("state", "successor"), [(None, "a"), ("local", "a"), ("shared", "a"), ("shared", "renamed")])
@virtual
async def test_a_single_daemon_reports_before_it_exits_and_the_next_one_reruns(state, successor, policy):
    is_rerun = policy == "rerun" and state is not None
    async with make_fleet(state=state, onUnfinishedClaim=policy).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        await node.stop()
        assert list_reports(fleet) == expect_reports(GRACE, is_final=not is_rerun)
        for second in (40, 80):
            node = await fleet.start(successor)
            await fleet.wait_until(second)
            rows = [(row.outcome, row.fail_reason) for row in await node.read_rows()]
            await node.stop()
        assert list_reports(fleet) == expect_reports(GRACE, is_final=not is_rerun)
        assert list_starts(fleet) == [("job", 0), ("job", 1)][: 1 + is_rerun]
        assert rows == [("success", None)] * is_rerun + [("unknown", GRACE)] * (state is not None)
        assert not [name for name in fleet.get_contents().documents if name.startswith("running/")]


@pytest.mark.rotate("policy")
@CLUSTERS
@pytest.mark.parametrize("policy", ["skip", "rerun"])
@virtual
async def test_the_next_leader_reruns_only_after_the_process_has_ended(election, state, policy):
    async with make_fleet(election=election, state=state, onUnfinishedClaim=policy).running() as fleet:
        fleet.shutdown_grace = 20
        a, _ = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(5)
        await a.stop()
        await fleet.start("a")
        await fleet.wait_until(90)
        assert list_reports(fleet) == expect_reports(GRACE.replace("2 s", "20 s"), is_final=policy == "skip")
        first, *reruns = fleet.starts
        assert [(run.node, run.attempt) for run in reruns] == [("b", 1)] * (policy == "rerun")
        assert all(run.when >= first.ended_at for run in reruns)


@pytest.mark.rotate("grace")
@pytest.mark.parametrize("grace", [0, 2])
@pytest.mark.parametrize(("state", "notes_expire"), [(None, False), ("local", True), ("shared", True)])
@virtual
async def test_a_restart_of_the_whole_cluster_keeps_the_rerun(state, notes_expire, grace):
    async with make_fleet(election="claims", state=state, onUnfinishedClaim="rerun").running() as fleet:
        fleet.shutdown_grace = grace
        node = await fleet.start()
        await fleet.wait_until(5)
        await node.stop()
        if notes_expire:
            fleet.lease.entries.clear()
        await fleet.start()
        await fleet.wait_until(60)
        assert [event for event, _ in list_reports(fleet)] == ["onFailure"]
        assert list_starts(fleet) == [("job", 0), ("job", 1)]


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", ["local", "shared"])
@virtual
async def test_an_every_node_job_is_rerun_on_its_own_node(state):
    keys = {"clusterPolicy": "EveryNode", "onUnfinishedClaim": "rerun"}
    async with make_fleet(election="claims", state=state, **keys).running() as fleet:
        a, _ = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(5)
        await a.stop()
        await fleet.wait_until(40)
        await fleet.start("a")
        await fleet.wait_until(80)
        assert sorted((run.node, run.attempt) for run in fleet.starts) == [("a", 0), ("a", 1), ("b", 0)]
        assert list_reports(fleet) == expect_reports(GRACE, is_final=False)


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, "local"), ("claims", None), ("claims", "shared")])
@pytest.mark.parametrize(("policy", "follows"), [("skip", ["clean-up"]), ("rerun", ["job", "upload"])])
@virtual
async def test_children_wait_for_the_rerun_or_else_see_an_interruption(election, state, policy, follows):
    upload = {"name": "upload", "command": "true", "after": ["job"]}
    clean_up = {"name": "clean-up", "command": "true", "after": [{"job": "job", "when": "failure"}]}
    async with make_fleet(
        upload, clean_up, election=election, state=state, onUnfinishedClaim=policy
    ).running() as fleet:
        node = await fleet.start("a")
        if election is not None:
            await fleet.start("b")
        await fleet.wait_until(5)
        await node.stop()
        await fleet.start("a")
        await fleet.wait_until(90)
        assert [start.job for start in fleet.starts] == ["job", *follows]


@virtual
async def test_a_second_stop_signal_is_an_interruption_with_its_own_reason():
    async with make_fleet(state="local", onUnfinishedClaim="rerun").running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        node.request_stop()
        await node.stop()
        await fleet.start()
        await fleet.wait_until(30)
        assert list_reports(fleet) == [("onFailure", "interrupted: the daemon received a second stop signal")]
        assert list_starts(fleet) == [("job", 0), ("job", 1)]


@pytest.mark.parametrize("policy", ["skip", "rerun"])
@virtual
async def test_a_stop_signal_that_reaches_the_command_too_is_reported(policy):
    async with make_fleet(state="local", onUnfinishedClaim=policy).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        node.request_stop()
        fleet.starts[0].end(signal.SIGTERM)
        await fleet.wait_until(10)
        await fleet.start()
        await fleet.wait_until(30)
        assert [event for event, _ in list_reports(fleet)].count("onFailure") == 1
        assert len(fleet.starts) == 1 + (policy == "rerun")


@pytest.mark.rotate("event")
@CLUSTERS
@pytest.mark.parametrize("event", ["stop", "drain", "outage"])
@virtual
async def test_a_run_that_on_lease_lost_ends_is_reported_and_rerun(election, state, event):
    keys = {"onLeaseLost": "kill", "onUnfinishedClaim": "rerun"}
    async with make_fleet(election=election, state=state, **keys).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(5)
        if event == "outage":
            b.election_down = a.election_down = True
            await fleet.wait_until(12)
            b.election_down = a.election_down = False
        else:
            await (a.stop() if event == "stop" else a.do(Drain()))
        await fleet.wait_until(90)
        assert [(event, "lease" in reason) for event, reason in list_reports(fleet)] == [("onFailure", True)]
        assert list_starts(fleet) == [("job", 0), ("job", 1)]


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, "local"), ("claims", None), ("claims", "shared")])
@virtual
async def test_the_unknown_end_of_an_adopted_process_is_reported_and_not_rerun(election, state):
    async with make_fleet(election=election, state=state, first_lasts=40, onUnfinishedClaim="rerun").running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        node.kill(with_jobs=False)
        await fleet.start()
        await fleet.wait_until(39)
        assert not fleet.messages
        await fleet.wait_until(90)
        reason = "the daemon that started it died before it ended; how it ended is not known"
        assert list_reports(fleet) == expect_reports(reason, is_final=True)
        assert list_starts(fleet) == [("job", 0)]


@virtual
async def test_an_adopted_process_that_times_out_is_reported():
    async with make_fleet(state="local", executionTimeout=20).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        node.kill(with_jobs=False)
        await fleet.start()
        await fleet.wait_until(40)
        assert list_reports(fleet) == expect_reports("executionTimeout of 20 s expired", is_final=True)
        assert fleet.starts[0].ended_at == pytest.approx(DUE + 20, abs=1)
