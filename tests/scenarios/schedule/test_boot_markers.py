"""Tests that @reboot jobs run once per system boot, across daemon restarts."""

import math

import anyio
import pytest

from cronstable.api import Pause, Resume, StoreUnavailable
from cronstable.model.decision import Reason
from tests.daemons import DUE, Fleet, Node, virtual

BOOT, NEXT_BOOT = "11111111-aaaa", "22222222-bbbb"


def reboot(name="job", **keys):
    return {"name": name, "command": "true", "schedule": "@reboot", **keys}


class Daemon(Node):
    """A node whose store is slow with markers, and fails the operation on them that ``Machine.fails`` names."""

    async def reach_state(self, operation, *arguments):
        if arguments[:1] == ("reboot/job",):
            await anyio.sleep(0.1)
            if operation == self.fleet.fails:
                raise StoreUnavailable("the store is away")
        await super().reach_state(operation, *arguments)


class Machine(Fleet):
    node_class = Daemon

    def __init__(self, *jobs, state="local", boot_id=BOOT, fails=None, **options):
        super().__init__(*(jobs or [reboot()]), state=state, **options)
        self.boot_id, self.fails = boot_id, fails

    async def live(self, name="a"):
        """Run a daemon for ten seconds, and return the reasons of its skips."""
        node = await self.start(name, wait=10)
        await node.stop()
        return [record.decision.reason for record in node.host.decisions("job") if record.run_id is None]

    async def start_paused(self):
        """Start a daemon that finds a stored pause. Its predecessor had the job disabled."""
        self.jobs = [reboot(enabled=False)]
        node = await self.start()
        await node.do(Pause("job", DUE + 3600))
        await node.stop()
        self.jobs = [reboot()]
        return await self.start()


@virtual
async def test_a_restart_in_the_same_boot_does_not_repeat_the_job():
    async with Machine().running() as machine:
        assert [await machine.live() for _ in range(3)] == [[], *[[Reason.REBOOT_ALREADY_RAN]] * 2]
        assert len(machine.starts) == 1


@virtual
async def test_the_marker_is_stored_before_the_run_starts():
    async with Machine().running() as machine:
        markers = []
        machine.script = lambda process: markers.append(len(machine.read_stream("reboot/job")))
        await machine.live()
        assert markers == [1]


@pytest.mark.parametrize(("state", "next_boot"), [("local", NEXT_BOOT), (None, BOOT)])
@virtual
async def test_the_next_boot_runs_it_again_and_so_does_a_restart_without_a_store(state, next_boot):
    async with Machine(state=state).running() as machine:
        await machine.live()
        machine.boot_id = next_boot
        await machine.live()
        assert len(machine.starts) == 2


@pytest.mark.parametrize(("init_starts", "runs"), [([7, 7, 90_000, 90_000], 2), ([7, None, None], 1)])
@virtual
async def test_the_start_of_a_container_is_a_boot_unless_its_first_process_is_hidden(init_starts, runs):
    async with Machine().running() as machine:
        for tick in init_starts:
            machine.init_start = tick
            await machine.live()
        assert len(machine.starts) == runs


@virtual
async def test_a_leaders_job_does_not_run_again_in_a_new_container():
    async with Machine(reboot(), reboot("own", clusterPolicy="EveryNode"), election="claims").running() as machine:
        for tick in (7, 90_000):
            machine.init_start = tick
            await machine.live()
        assert sorted(start.job for start in machine.starts) == ["job", "own", "own"]


@virtual
async def test_a_new_container_does_not_add_the_last_ones_retry_to_its_own_run():
    job = reboot(onFailure={"retry": {"maximumRetries": 1, "initialDelay": 15}})
    async with Machine(job).running() as machine:
        machine.failing.add("job")
        await machine.live()
        machine.failing.clear()
        machine.init_start = 90_000
        await machine.start(wait=60)
        assert len(machine.starts) == 2


@virtual
async def test_another_host_has_a_run_of_its_own():
    async with Machine(state="shared").running() as machine:
        for name, total in [("a", 1), ("b", 2), ("a", 2)]:
            await machine.live(name)
            assert len(machine.starts) == total


EDITS = {
    "a timeout": ([[reboot(executionTimeout=60)]], []),
    "the command": ([[reboot(command="other")]], []),
    "a time beside @reboot": ([[reboot(schedule=["@reboot", "@yearly"])]], []),
    "disabled and enabled": ([[reboot(enabled=False)], [reboot()]], []),
    "the name and a timeout": ([[reboot("new", killTimeout=5)]], []),
    "the name twice, then the command": ([[reboot("b")], [reboot("c")], [reboot("c", command="other")]], []),
    "another job takes the old name": ([[reboot("new")], [reboot("new"), reboot(command="other")]], ["job"]),
    "another job": ([[reboot("new", command="other")]], ["new"]),
}


@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize("case", EDITS)
@virtual
async def test_an_edit_does_not_repeat_the_job_before_the_next_boot(case, how):
    edits, new_runs = EDITS[case]
    async with Machine().running() as machine:
        node = await machine.start(wait=10)
        for jobs in edits:
            machine.jobs = jobs
            if how == "reload":
                await node.reload()
            else:
                await node.stop()
                node = await machine.start()
            await anyio.sleep(10)
        await node.stop()
        await machine.live()
        assert [start.job for start in machine.starts] == ["job", *new_runs]
        machine.boot_id, machine.starts = NEXT_BOOT, []
        await machine.live()
        assert sorted(start.job for start in machine.starts) == sorted(job["name"] for job in edits[-1])


@virtual
async def test_garbage_collection_keeps_the_marker_of_a_former_name():
    async with Machine().running() as machine:
        await machine.live()
        machine.jobs = [reboot("new")]
        await machine.live()
        assert machine.read_stream("manifests/a")[-1]["names"] == ["job", "new"]


@virtual
async def test_every_node_jobs_have_the_same_marker_under_an_election_and_the_others_wait_for_an_owner():
    async with Machine(reboot(clusterPolicy="EveryNode"), reboot("leader"), election="scripted").running() as machine:
        machine.leader = "b"
        for _ in range(2):
            await machine.live()
        assert [start.job for start in machine.starts] == ["job"]
        assert [name for name in machine.get_contents().streams if name.startswith("reboot/")] == ["reboot/job"]


@pytest.mark.parametrize("trouble", [{"fails": "read"}, {"fails": "append"}, {"boot_id": None}, {"boot_id": "no id"}])
@pytest.mark.parametrize(
    ("policy", "runs", "skips"), [("degrade", 1, []), ("fail-closed", 0, [Reason.STORE_UNAVAILABLE])]
)
@virtual
async def test_an_unverifiable_job_runs_or_is_skipped_as_configured(trouble, policy, runs, skips):
    async with Machine(**trouble).running() as machine:
        machine.state_keys = {"onStoreUnavailable": policy}
        assert await machine.live() == skips
        assert len(machine.starts) == runs
        assert machine.nodes[0].logged("cannot determine whether" if runs else "may have run in this boot")


@virtual
async def test_a_surviving_process_counts_as_the_run_of_this_boot():
    """The first daemon cannot write the marker, and is killed during the run."""
    async with Machine(fails="append", lasts=math.inf).running() as machine:
        node = await machine.start(wait=10)
        node.kill(with_jobs=False)
        machine.fails = None
        assert await machine.live() == [Reason.REBOOT_ALREADY_RAN]
        # It still counts after it exits.
        machine.starts[0].end()
        assert await machine.live() == [Reason.REBOOT_ALREADY_RAN]
        assert len(machine.starts) == 1
        assert [marker["survived"] for marker in machine.read_stream("reboot/job")] == [True]


@virtual
async def test_a_pause_at_boot_defers_the_run_and_writes_no_marker():
    async with Machine().running() as machine:
        node = await machine.start_paused()
        await anyio.sleep(60)
        assert (machine.starts, machine.read_stream("reboot/job")) == ([], [])
        assert node.snapshot().reboot_pending == {"job"}
        await node.do(Resume("job"))
        await anyio.sleep(5)
        assert len(machine.starts) == 1


@pytest.mark.parametrize("enabled", [False, True])
@virtual
async def test_a_job_that_changes_while_it_waits_is_dropped_or_keeps_its_place(enabled):
    async with Machine().running() as machine:
        node = await machine.start_paused()
        await node.do(Pause("job", DUE))
        await node.reload(reboot("other", enabled=False))
        await machine.wait_until(5)
        assert (machine.starts, node.snapshot().reboot_pending) == ([], {"job"})
        await node.reload(reboot(enabled=enabled))
        await anyio.sleep(5)
        assert (len(machine.starts), node.snapshot().reboot_pending) == (int(enabled), set())
