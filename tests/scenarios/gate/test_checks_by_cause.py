"""Each cause of a start gets the same checks on every path: alone, with a claim log, and while that log is away."""

import pytest

from cronstable.api import Pause, StartRun
from cronstable.model.runs import Trigger
from cronstable.testing.clock import run_virtual
from tests.daemons import DUE, Fleet, virtual

PATHS = ["alone", "lease", "claims", "claims, store down"]
RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 30, "maximumDelay": 30, "backoffMultiplier": 1}}


class Story:
    """A PreferLeader job fails at second 0. Then ``hinder`` runs, and a start with one cause follows."""

    def __init__(self, path, hindrance):
        election = None if path == "alone" else path.partition(",")[0]
        self.fleet = Fleet(election=election, state="shared", lasts=1.0)
        self.fleet.failing.add("job")
        self.path, self.hindrance = path, hindrance

    async def begin(self, schedule="0,1 8 * * *", **keys):
        gated = self.hindrance == "last run failed"
        job = {"name": "job", "command": "true", "schedule": schedule, "clusterPolicy": "PreferLeader"}
        self.fleet.jobs = [job | {"onlyIfLastSucceeded": gated} | keys]
        self.node = await self.fleet.start()
        await self.fleet.wait_until(2)
        assert len(self.fleet.starts) == 1

    async def hinder(self):
        if self.hindrance == "paused":
            await self.node.do(Pause("job", DUE + 3600))
        self.cut_off()

    def cut_off(self):
        self.node.election_down = self.path.endswith("store down")

    async def restart(self, at):
        await self.node.stop()
        await self.fleet.wait_until(at)
        self.node = await self.fleet.start(wait=0)
        self.cut_off()

    async def due(self):
        await self.begin()
        await self.hinder()
        return Trigger.SCHEDULE

    async def due_as_the_store_fails(self):
        await self.begin()
        await self.fleet.wait_until(59.99)
        await self.hinder()
        return Trigger.SCHEDULE

    async def reboot(self):
        await self.begin("@reboot")
        await self.hinder()
        self.fleet.boot_id, self.fleet.lease = "b0070002", type(self.fleet.lease)()
        await self.restart(10)
        return Trigger.REBOOT

    async def retry(self):
        await self.begin("0 8 * * *", onFailure=RETRY)
        await self.hinder()
        return Trigger.RETRY

    async def missed(self):
        await self.begin("0,1 8 * * *", onMissed="run-once")
        await self.hinder()
        await self.restart(150)
        return Trigger.CATCHUP

    async def rerun(self):
        await self.begin("0 8 * * *", onUnfinishedClaim="rerun")
        self.fleet.lasts = 1000.0
        await self.node.reload(self.fleet.jobs[0] | {"schedule": "1 8 * * *", "onlyIfLastSucceeded": False})
        await self.fleet.wait_until(62)
        assert len(self.fleet.starts) == 2
        self.fleet.jobs[0]["onlyIfLastSucceeded"] = self.hindrance == "last run failed"
        await self.hinder()
        await self.fleet.wait_until(63)
        self.node.kill()
        self.node = await self.fleet.start(wait=0)
        del self.fleet.starts[0]
        return Trigger.CATCHUP

    async def manual(self):
        await self.begin("0 8 * * *")
        await self.hinder()
        await self.node.do(StartRun("job"))
        return Trigger.MANUAL


@pytest.mark.rotate("path")
@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("hindrance", ["none", "paused", "last run failed"])
@pytest.mark.parametrize(
    ("cause", "stopped_by"),
    [
        ("due", {"paused", "last run failed"}),
        ("due_as_the_store_fails", {"paused", "last run failed"}),
        ("reboot", {"paused", "last run failed"}),
        ("retry", {"paused"}),
        ("missed", {"paused", "last run failed"}),
        ("rerun", {"paused"}),
        ("manual", set()),
    ],
)
def test_the_cause_selects_the_checks(cause, stopped_by, hindrance, path):
    async def scenario():
        story = Story(path, hindrance)
        async with story.fleet.running() as fleet:
            trigger = await getattr(story, cause)()
            await fleet.wait_until(180)
            return trigger, [start.trigger for start in fleet.starts[1:]]

    trigger, triggers = run_virtual(scenario)
    # Only the claim log knows whether another node has run a missed occurrence.
    waits_for_the_log = (cause, path) == ("missed", "claims, store down")
    assert triggers == ([] if hindrance in stopped_by or waits_for_the_log else [trigger])


def make_gated_fleet(path, **keys):
    job = {"name": "job", "command": "true", "schedule": "* * * * *", "onlyIfLastSucceeded": True, **keys}
    return Fleet(job, election=None if path == "alone" else path)


@pytest.mark.parametrize("path", ["alone", "claims"])
@virtual
async def test_a_skipped_occurrence_leaves_the_pending_retry_alone(path):
    retry = {"maximumRetries": 1, "initialDelay": 90, "maximumDelay": 90, "backoffMultiplier": 1}
    async with make_gated_fleet(path, onFailure={"retry": retry}).running() as fleet:
        await fleet.start()
        fleet.failing = {"job"}
        await fleet.wait_until(1)
        fleet.failing = set()
        await fleet.wait_until(121)
        assert [(start.at - DUE, start.attempt) for start in fleet.starts] == [(0, 0), (0, 1), (120, 0)]


@pytest.mark.parametrize("path", ["alone", "claims"])
@virtual
async def test_a_run_is_not_skipped_for_the_run_that_it_replaces(path):
    async with make_gated_fleet(path, concurrencyPolicy="Replace").running() as fleet:
        fleet.lasts = 100
        await fleet.start()
        await fleet.wait_until(61)
        assert [(start.at - DUE, start.ended_at is None) for start in fleet.starts] == [(0, False), (60, True)]


@pytest.mark.parametrize("path", ["alone", "claims"])
@pytest.mark.parametrize(("failing", "starts"), [(set(), [0, 60]), ({"job"}, [0])])
@virtual
async def test_a_queued_run_starts_only_if_the_run_ahead_succeeds(path, failing, starts):
    async with make_gated_fleet(path, concurrencyPolicy="Queue").running() as fleet:
        fleet.lasts, fleet.failing = 70, failing
        await fleet.start()
        await fleet.wait_until(80)
        assert [start.at - DUE for start in fleet.starts] == starts


@pytest.mark.parametrize(("failing", "starts"), [(set(), [0, 60]), ({"job"}, [0])])
@virtual
async def test_a_failure_between_the_admission_and_the_spawn_still_holds_the_next_run_back(failing, starts):
    async with make_gated_fleet("alone").running() as fleet:
        # The first run ends at second 61. The second is admitted at second 60, and ready at second 62.
        fleet.prepare, fleet.lasts, fleet.failing = 2, 59, failing
        await fleet.start()
        await fleet.wait_until(65)
        assert [start.at - DUE for start in fleet.starts] == starts
