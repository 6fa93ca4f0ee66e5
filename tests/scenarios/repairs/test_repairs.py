"""A manual run, a rerun and a retry of one occurrence, in whole daemons on virtual time."""

import anyio
import pytest

from cronstable.api import CancelRun, Done, OccurrenceStatus, Refused, RerunOccurrence, StartRun, template_variables
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.scenarios.flows import Flow, child, job
from tests.terminal import type_in

RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 60, "maximumDelay": 60, "backoffMultiplier": 1}}
CUSTOMER = (("CUSTOMER", "7"),)
CLUSTERS = [("claims", "shared"), ("claims", None), ("lease", "shared")]


class Night(Flow):
    """``pay`` fails at ``DUE``, and succeeds once ``failing`` is cleared. The last node is the one to ask."""

    def __init__(self, election, state, *, retries=True, **keys):
        hooks = {"onFailure": RETRY} if retries else {}
        pay = job("pay", params={"CUSTOMER": {"default": ""}}, alert=REPORT, **hooks, **keys)
        children = [] if election == "lease" else [child("receipt", "pay")]
        super().__init__(pay, *children, election=election, state=state)
        self.failing = {"pay"}

    def script(self, process):
        process.lasts = self.lengths.get(process.job, self.lasts)

    async def fail_once(self):
        nodes = [await self.start(name) for name in ("ab" if self.election else "a")]
        await self.wait_until(20)
        self.failing = set()
        return nodes[-1]

    def list_runs(self, name="pay"):
        return [(each.trigger.value, each.node, each.at and each.at - DUE) for each in self.starts if each.job == name]

    @property
    def alerts(self):
        return [message.alert.kind for message in self.messages if message.alert]


@pytest.mark.rotate("at")
@pytest.mark.parametrize(("election", "state"), [(None, None), *CLUSTERS])
@pytest.mark.parametrize("at", [None, DUE])
@pytest.mark.parametrize("succeeds", [True, False])
@virtual
async def test_a_manual_run_holds_the_retry_and_its_success_ends_it(election, state, at, succeeds):
    night = Night(election, state, onPermanentFailure=REPORT)
    async with night.running():
        node = await night.fail_once()
        night.lengths, night.failing = {"pay": 100}, set() if succeeds else {"pay"}
        done = await node.do(StartRun("pay", scheduled_at=at))
        assert ("pending retry" in (done.message or "")) == (at is None)
        await night.wait_until(118)
        night.lengths, night.failing = {}, set()
        assert night.list_runs() == [("schedule", "a", 0), ("manual", node.name, 0)]
        await night.wait_until(150 if succeeds else 170)
        assert night.list_runs()[2:] == ([] if succeeds else [("retry", "a", 0)])
        assert len(night.list_runs("receipt")) == (election != "lease")
        await night.wait_until(400)
        assert (len(night.list_runs()), night.messages) == (2 if succeeds else 3, [])


@pytest.mark.parametrize(("election", "state"), CLUSTERS)
@virtual
async def test_the_hold_and_the_success_outlast_the_stop_of_their_node(election, state):
    night = Night(election, state)
    async with night.running():
        node = await night.fail_once()
        night.lengths = {"pay": 100}
        await node.do(StartRun("pay"))
        await night.wait_until(30)
        await node.stop()
        await night.wait_until(400)
        assert night.list_runs() == [("schedule", "a", 0), ("manual", "b", 0)]
        assert len(night.list_runs("receipt")) == (election != "lease")


@virtual
async def test_the_retry_goes_on_if_the_node_of_the_manual_run_dies():
    night = Night("claims", "shared")
    async with night.running():
        node = await night.fail_once()
        night.lengths = {"pay": 100}
        await node.do(StartRun("pay"))
        await night.wait_until(60)
        night.lengths = {}
        node.kill()
        await night.wait_until(130)
        assert night.list_runs()[2:] == [("retry", "a", 0)]


@virtual
async def test_a_start_without_the_leader_says_so_and_its_success_still_ends_the_retry():
    night = Night("claims", "shared")
    async with night.running():
        node = await night.fail_once()
        node.election_down = True
        await night.wait_until(30)
        done = await node.do(StartRun("pay"))
        assert "it was not checked whether a retry or another run does the same work" in done.message
        await night.wait_until(200)
        assert (night.list_runs()[1:], len(night.list_runs("receipt"))) == ([("manual", "b", 0)], 1)


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, None), *CLUSTERS])
@virtual
async def test_a_start_for_the_time_of_an_active_retry_needs_force(election, state):
    night = Night(election, state)
    async with night.running():
        node = await night.fail_once()
        night.lengths = {"pay": 100}
        await night.wait_until(75)
        refused = await node.do(StartRun("pay", "first", DUE))
        assert (refused.admission, "a retry of 2027-01-15T08:00:00Z is running" in refused.reason) == ("wait", True)
        assert "still waits, runs" in (await node.do(RerunOccurrence("pay"))).reason
        assert "is running" in (await node.do(StartRun("pay", "second", DUE, force=True))).message


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, None), *CLUSTERS])
@virtual
async def test_a_time_that_has_succeeded_gets_a_warning_or_on_request_a_refusal(election, state):
    night = Night(election, state, retries=False)
    async with night.running():
        node = await night.fail_once()
        assert "already" not in ((await node.do(StartRun("pay", "first", DUE, once=True))).message or "")
        await night.wait_until(50)
        assert (await node.do(StartRun("pay", "second", DUE, once=True))).repeats
        assert isinstance(await node.do(StartRun("pay", "third", DUE, CUSTOMER, once=True)), Done)
        assert "has already succeeded" in (await node.do(StartRun("pay", "fourth", DUE))).message
        await night.wait_until(80)
        assert "has succeeded" in (await node.do(RerunOccurrence("pay"))).reason


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, None), ("claims", "shared")])
@pytest.mark.parametrize("other", [StartRun("pay", None, DUE, CUSTOMER), StartRun("pay", None, DUE - 3600)])
@virtual
async def test_other_work_releases_no_child_and_announces_no_recovery(election, state, other):
    night = Night(election, state, retries=False)
    async with night.running():
        node = await night.fail_once()
        await node.do(other)
        await night.wait_until(50)
        await node.do(RerunOccurrence("receipt"))
        await night.wait_until(80)
        runs = node.snapshot().cluster_runs.get_job(node.snapshot().jobs["pay"])
        assert (night.alerts, night.list_runs("receipt"), runs.last.failing, runs.streak) == (["failing"], [], True, 1)
        command = "to repair: cronstable rerun pay --scheduled-at 2027-01-15T08:00:00+00:00"
        assert command in template_variables(night.messages[0])["message"]
        await node.do(RerunOccurrence("pay"))
        await night.wait_until(120)
        assert (night.alerts, len(night.list_runs("receipt"))) == (["failing", "recovered"], 1)


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), CLUSTERS)
@virtual
async def test_a_follower_sees_the_pending_retry_until_it_is_cancelled(election, state):
    night = Night(election, state)
    async with night.running():
        node = await night.fail_once()

        async def list_retries():
            await (runs := node.snapshot().cluster_runs).refresh()
            found = ((each.name, retry) for each in runs.list_members() for retry in each.retries.values())
            return [(name, retry.attempt, round(retry.at - DUE), retry.scheduled_at) for name, retry in found]

        assert await list_retries() == [("a", 1, 70, DUE)]
        await node.do(CancelRun("pay"))
        await night.wait_until(30)
        assert await list_retries() == []


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), CLUSTERS)
@virtual
async def test_a_follower_cancels_the_retry(election, state):
    night = Night(election, state)
    async with night.running():
        node = await night.fail_once()
        assert [each.retry for each in (await node.do(CancelRun("pay"))).cancelled.nodes] == [True]
        await night.wait_until(200)
        assert len(night.list_runs()) == 1


@pytest.mark.parametrize(("election", "state"), [(None, None), *CLUSTERS])
@virtual
async def test_a_rerun_starts_the_pending_retry_at_once(election, state):
    night = Night(election, state)
    async with night.running():
        node = await night.fail_once()
        plan = await node.do(RerunOccurrence("pay", dry_run=True))
        assert (plan.message, plan.reruns[0].detail) == (None, "retry 1 is due at 2027-01-15T08:01:10Z")
        assert isinstance(await node.do(RerunOccurrence("pay")), Done)
        await night.wait_until(42)
        assert night.list_runs()[1:] == [("retry", "a", 0)]
        await night.wait_until(200)
        assert (len(night.list_runs()), len(night.list_runs("receipt"))) == (2, election != "lease")
        assert night.nodes[0].get_rows("pay")[-1].key.started_by == "operator"


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), CLUSTERS)
@virtual
async def test_a_rerun_is_refused_while_a_manual_run_does_its_work_on_another_node(election, state):
    night = Night(election, state, retries=False)
    async with night.running():
        node = await night.fail_once()
        await node.do(StartRun("pay", scheduled_at=DUE))
        await night.wait_until(27)
        refused = await night.nodes[0].do(RerunOccurrence("pay"))
        assert isinstance(refused, Refused)
        assert "still waits, runs" in refused.reason


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@virtual
async def test_the_history_names_who_asked_for_a_rerun_also_after_a_handover(state):
    night = Night("claims", state, retries=False)
    async with night.running():
        node = await night.fail_once()
        night.lengths = {"pay": 30}
        await node.do(RerunOccurrence("pay"))
        await night.wait_until(32)
        await night.nodes[0].stop()
        await night.wait_until(100)
        assert [(each.job, each.node, each.key.started_by) for each in night.starts[1:]] == [
            ("pay", "a", "operator"),
            ("receipt", "b", "operator"),
        ]


@virtual
async def test_a_time_of_an_earlier_schedule_can_be_rerun():
    night = Night("claims", "shared", retries=False)
    async with night.running():
        node = await night.fail_once()
        night.jobs[0] = {**night.jobs[0], "schedule": "45 * * * *"}
        for each in night.nodes:
            await each.reload()
        done = await node.do(RerunOccurrence("pay", DUE))
        assert done.reruns[0].status is OccurrenceStatus.FAILURE
        assert "was not due at" in (await node.do(RerunOccurrence("pay", DUE + 1))).reason
        await night.wait_until(100)
        assert night.list_runs()[1:] == [("catchup", "a", 0)]


@virtual
async def test_a_row_keeps_the_defaults_of_its_day():
    flow = Flow(job("export", params={"REGION": {"default": "eu"}}), state="local")
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(20)
        await node.stop()
        flow.jobs = [job("export", params={"REGION": {"default": "us"}})]
        node = await flow.start()
        assert [row.param_values for row in await node.read_rows("export")] == [(("REGION", "eu"),)]
        starts = [StartRun("export", str(given), DUE, given, once=True) for given in ((), (("REGION", "eu"),))]
        assert [(await node.do(start)).repeats for start in starts] == [True, True]
        assert isinstance(await node.do(StartRun("export", "us", DUE, (("REGION", "us"),), once=True)), Done)


@virtual
async def test_a_new_cluster_does_not_say_that_an_old_occurrence_still_runs():
    night = Night("claims", "shared")
    async with night.running():
        node, answers = await night.start("a"), []
        while not isinstance(answer := await node.do(RerunOccurrence("pay", DUE - 86_400, force=True)), Done):
            answers.append(answer)
            await anyio.sleep(0.25)
        assert [each for each in answers if not each.temporary] == []
        assert any("the leader is still finding out" in each.reason for each in answers)


@pytest.mark.rotate("election")
@pytest.mark.parametrize("election", [None, "claims"])
@virtual
async def test_a_rerun_tells_the_failure_of_a_manual_run_for_a_time_before_the_history(election):
    fleet = Fleet({"name": "pay", "command": "pay", "schedule": "0 7 * * *", "onFailure": RETRY}, state="shared")
    fleet.election, fleet.failing = election, {"pay"}
    async with fleet.running():
        node = await fleet.start(wait=20)
        await node.do(StartRun("pay", scheduled_at=DUE - 3600))
        await anyio.sleep(5)
        result = await type_in(node, "rerun pay --wait")
        assert "07:00 UTC: only a manual run is on record, which failed: exit 1" in result.text
        assert "may have run" in (await type_in(node, "rerun pay")).text
