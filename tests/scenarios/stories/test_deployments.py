"""A deployment starts the new container first, and then stops the old one. It doubles, forgets and reports nothing."""

import math
import random
from collections import Counter

import anyio
import pytest

from cronstable.api import CancelRun, Done, Pause, Refused, StartRun
from cronstable.model.runs import Outcome
from cronstable.testing.clock import until
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import ALERT, child, job
from tests.setups import Containers, OneContainer, VolumeNode
from tests.terminal import type_in

OFTEN = "*/2 * * * * * *"
NIGHTLY = "0 8 * * *"
HOST_NAMES = pytest.mark.parametrize("name", ["a", "b"], ids=["same host name", "new host name"])


def retry_after(seconds):
    return {"retry": {"maximumRetries": 1, "initialDelay": seconds, "maximumDelay": seconds}}


class SlowVolumeNode(VolumeNode):
    """Each call to the store takes a moment, so that the two daemons can overtake each other."""

    async def reach_state(self, operation, *arguments):
        await anyio.sleep(self.fleet.random.uniform(0, 0.03))
        await super().reach_state(operation, *arguments)


class Volume(OneContainer):
    node_class = SlowVolumeNode

    def __init__(self, *jobs, seed=0, **keys):
        super().__init__(*jobs, **keys)
        self.random = random.Random(seed)

    async def deploy(self, old, name="b"):
        """Start a container, stop the old one, and return the new one when it has taken over."""
        new = await self.start(name, wait=1)
        old.request_stop()
        await until(lambda: new.snapshot().ready, within=2, every=0.01)
        return new

    def list_starts(self, name):
        return [(start.machine, round(start.when - DUE)) for start in self.starts if start.job == name]

    def list_stored(self, name):
        return [row["outcome"] for row in self.read_stream(f"runs/{name}")]


@pytest.mark.parametrize(("setup", "seed"), [(Volume, 1), (Containers, 1)])
@virtual
async def test_twenty_deployments_cost_nothing(setup, seed):
    chance = random.Random(seed)
    jobs = [
        job("tick", OFTEN, alert=ALERT),
        job("each", OFTEN, alert=ALERT, onMissed="run-all"),
        job("paused", OFTEN, alert=ALERT),
        job("long", OFTEN, alert=ALERT, concurrencyPolicy="Forbid"),
        job("retried", NIGHTLY, alert=ALERT, onFailure=retry_after(280)),
    ]

    def script(process):
        process.lasts = 25 if (process.job, process.at) == ("long", DUE + 60) else 0.3
        process.exit_code = int((process.job, process.attempt) == ("retried", 0))

    async with setup(*jobs, at=DUE - 9).running() as site:
        site.script, site.prepare = script, 0.05
        running = await site.start_all()
        await site.wait_until(3)
        assert isinstance(await (await site.wait_for_leader()).do(Pause("paused", DUE + 3600)), Done)
        for release in range(1, 21):
            await site.wait_until(12 * release)
            site.environ = {"RELEASE": str(release)}
            for number, old in enumerate(running):
                running[number] = await site.start(f"{old.name[0]}-{release}")
                # Half of the stops come between the due time and the spawn.
                now = site.clock.now().wall
                await anyio.sleep(2 - now % 2 + chance.choice([0.01, chance.uniform(0, 2)]))
                old.request_stop()
        await site.wait_until(301)

        times = {each["name"]: [start.at - DUE for start in site.starts if start.job == each["name"]] for each in jobs}
        for name in ("tick", "each"):
            assert sorted(at for at in times[name] if at >= 0) == list(range(0, 301, 2))
        assert max(times["paused"]) == 2
        assert [start.attempt for start in site.starts if start.job == "retried"] == [0, 1]
        assert max(Counter(times["long"]).values()) == 1
        assert [at for at in times["long"] if 60 <= at <= 90][:2] in ([60, 86], [60, 88])
        assert site.messages == []


@HOST_NAMES
@virtual
async def test_a_standby_does_nothing_and_says_for_what_it_waits(name):
    heartbeat = {"url": {"value": "http://monitor.invalid/"}, "interval": 5}
    async with Volume(
        job("charge", OFTEN), job("boot", "@reboot", atEachStart=True), heartbeat=heartbeat
    ).running() as site:
        old = await site.start(wait=2)
        new = await site.start(name)
        old.pause()  # A frozen daemon is still there.
        site.starts.clear(), site.requests.clear(), site.state_calls.clear()
        await anyio.sleep(120)
        assert isinstance(await new.do(StartRun("charge")), Refused)
        assert isinstance(await new.do(Pause("charge", DUE + 3600)), Refused)
        assert (site.starts, site.requests, site.state_calls) == ([], [], [])
        assert (await type_in(new, "health --strict")).code == 0
        status = (await type_in(new, "status")).text
        assert status.startswith("this node stands by: another daemon runs the job ")
        assert "deploymentId" in status

        old.kill()
        await anyio.sleep(6)
        assert {start.job for start in site.starts} == {"charge", "boot"}
        assert site.requests


@virtual
async def test_a_standby_that_is_stopped_leaves_no_trace():
    async with Volume(job("charge", NIGHTLY)).running() as site:
        await site.start(wait=1)
        new = await site.start("b", wait=1)
        await new.stop()
        await site.wait_until(5)
        assert (new.exit_code, [call for call in site.state_calls if call[0] == "b"]) == (0, [])
        assert len(site.starts) == 1


@virtual
async def test_a_standby_tells_the_site_once_after_15_minutes():
    async with Volume(job("charge", "@yearly", alert=REPORT)).running() as site:
        old = await site.start(wait=1)
        new = await site.start("b")
        await anyio.sleep(890)
        assert site.messages == []
        await anyio.sleep(100)
        assert [(each.event, each.cause, each.node) for each in site.messages] == [
            ("reload_failure", "standing-by", "b")
        ]
        assert (await type_in(new, "health")).code == 0
        strict = await type_in(new, "health --strict")
        assert (strict.code, "another daemon runs the job charge" in strict.text) == (1, True)
        await old.stop()
        await anyio.sleep(1)
        assert (await type_in(new, "health --strict")).code == 0


@pytest.mark.parametrize(
    ("common", "keys"),
    [
        (job("other"), {}),
        (job("charge", enabled=False), {}),
        (job("charge", "@manual"), {}),
        (job("charge"), {"topology": "shared"}),
        (job("charge"), {"deploymentId": "second"}),
    ],
)
@virtual
async def test_a_daemon_without_a_common_job_or_with_a_shared_store_does_not_wait(common, keys):
    async with Volume(job("charge")).running() as site:
        await site.start(wait=1)
        site.jobs, site.state_keys = [common, job("report")], keys
        assert (await site.start("b", wait=1)).snapshot().ready


@virtual
async def test_a_standby_follows_the_files():
    async with Volume(job("charge", NIGHTLY), job("gone", NIGHTLY)).running() as site:
        old = await site.start(wait=1)
        new = await site.start("b", wait=1)
        for node in (old, new):
            await node.reload(job("charge", NIGHTLY), job("added", NIGHTLY))
        await anyio.sleep(5)
        assert not new.snapshot().ready
        await old.stop()
        await site.wait_until(5)
        assert [start.job for start in site.starts] == ["charge", "added"]


@virtual
async def test_of_two_standbys_one_takes_over():
    async with Volume(job("charge", OFTEN)).running() as site:
        old = await site.start(wait=1)
        standbys = [await site.start(name) for name in "bc"]
        await old.stop()
        await anyio.sleep(10)
        assert sorted(node.snapshot().ready for node in standbys) == [False, True]


@HOST_NAMES
@pytest.mark.parametrize(
    ("policy", "second_start", "outcomes"),
    [
        ("Allow", 60, ["success", "success"]),
        ("Forbid", None, ["skipped", "success"]),
        ("Queue", 100, ["success", "success"]),
        ("Replace", 60, ["cancelled", "success"]),
    ],
)
@virtual
async def test_a_run_in_the_old_container_counts_for_the_policy(name, policy, second_start, outcomes):
    async with Volume(job("sync", "0,1 8 * * *", concurrencyPolicy=policy, alert=ALERT)).running() as site:
        site.script = lambda process: setattr(process, "lasts", 100 if process.at == DUE else 1)
        old = await site.start()
        await site.wait_until(10)
        new = await site.deploy(old, name)
        assert list(new.snapshot().live) == ["sync"]
        await site.wait_until(115)
        first, *later = site.starts
        assert [start.machine for start in later] == ([] if second_start is None else [new])
        for start in later:
            assert start.when - DUE == pytest.approx(second_start, abs=1)
            assert policy == "Allow" or start.when >= first.ended_at
        assert (site.list_stored("sync"), site.messages) == (outcomes, [])
        assert sorted(row.outcome for row in new.get_rows("sync")) == sorted(outcomes)
        assert (old.has_exited, new.snapshot().live) == (True, {})


@virtual
async def test_a_run_outlasts_two_deployments_and_can_be_cancelled():
    async with Volume(job("sync", "0,1 8 * * *", concurrencyPolicy="Forbid"), lasts=math.inf).running() as site:
        first = await site.start()
        await site.wait_until(10)
        second = await site.deploy(first)
        third = await site.deploy(second, "c")
        await site.wait_until(70)
        assert (len(site.starts), second.has_exited) == (1, True)
        assert isinstance(await third.do(CancelRun("sync")), Done)
        await anyio.sleep(3)
        row = third.get_rows("sync")[-1]
        assert (row.outcome, row.cancelled_by, first.has_exited) == (Outcome.CANCELLED, "operator", True)


@HOST_NAMES
@virtual
async def test_a_run_is_interrupted_only_when_the_old_container_is_killed(name):
    async with Volume(job("sync", "0,1 8 * * *", concurrencyPolicy="Forbid", alert=ALERT), lasts=500).running() as site:
        old = await site.start()
        await site.wait_until(10)
        new = await site.deploy(old, name)
        old.pause()
        await site.wait_until(58)
        assert (new.get_rows("sync"), site.messages) == ((), [])
        old.kill()
        await site.wait_until(65)
        assert [row.interrupted for row in new.get_rows("sync")] == [True]
        assert (site.list_starts("sync"), len(site.messages)) == ([(old, 0), (new, 60)], 1)


@HOST_NAMES
@virtual
async def test_retries_pass_on_while_the_old_container_still_has_a_run(name):
    lengths = {"waiting": 1, "failing": 30, "long": 500}

    def script(process):
        process.lasts = lengths[process.job]
        process.exit_code = int(process.job != "long" and not process.attempt)

    jobs = [job(each, NIGHTLY, onFailure=retry_after(20), alert=ALERT) for each in lengths]
    async with Volume(*jobs).running() as site:
        site.script = script
        old = await site.start()
        await site.wait_until(10)
        new = await site.deploy(old, name)
        await site.wait_until(600)
        assert site.list_starts("waiting") == [(old, 0), (new, 21)]
        assert site.list_starts("failing") == [(old, 0), (new, 50)]
        assert (len(site.starts), site.messages) == (5, [])


@HOST_NAMES
@pytest.mark.parametrize("stands_by", [True, False])
@virtual
async def test_a_retry_passes_on_when_the_old_container_is_killed(name, stands_by):
    async with Volume(job("charge", NIGHTLY, onFailure=retry_after(40), alert=ALERT), lasts=1).running() as site:
        site.script = lambda process: setattr(process, "exit_code", int(not process.attempt))
        old = await site.start()
        await site.wait_until(10)
        new = await site.start(name, wait=1) if stands_by else None
        old.kill()
        new = new or await site.start(name)
        await site.wait_until(300)
        assert (site.list_starts("charge"), site.messages) == ([(old, 0), (new, 41)], [])


@virtual
async def test_a_child_and_a_pool_wait_for_the_run_in_the_old_container():
    jobs = [job("export", NIGHTLY, pool="db"), job("vacuum", NIGHTLY, pool="db"), child("report", "export")]
    async with Volume(*jobs, pools={"db": {"limit": 1}}, lasts=30).running() as site:
        old = await site.start()
        await site.wait_until(10)
        new = await site.deploy(old)
        await site.wait_until(100)
        assert [(start.job, start.machine) for start in site.starts[:1]] == [("export", old)]
        assert sorted((start.job, start.machine is new) for start in site.starts[1:]) == [
            ("report", True),
            ("vacuum", True),
        ]
        assert all(30 <= start.when - DUE < 33 for start in site.starts[1:])


@pytest.mark.parametrize(("policy", "at"), [("Allow", 11), ("Forbid", 30)])
@virtual
async def test_the_new_container_gets_its_own_reboot_run(policy, at):
    async with Volume(job("worker", "@reboot", atEachStart=True, concurrencyPolicy=policy), lasts=60).running() as site:
        old = await site.start()
        await site.wait_until(10)
        new = await site.deploy(old)
        await site.wait_until(40)
        assert [start.machine for start in site.starts] == [old, new]
        assert site.starts[1].when - DUE == pytest.approx(at, abs=1.5)


@virtual
async def test_a_pause_holds_that_the_old_container_takes_during_its_stop():
    async with Volume(job("long", NIGHTLY), job("charge", "1 8 * * *"), lasts=30).running() as site:
        old = await site.start()
        await site.wait_until(10)
        await site.deploy(old)
        await site.wait_until(29)
        assert isinstance(await old.do(Pause("charge", DUE + 3600)), Done)
        await site.wait_until(70)
        assert site.list_starts("charge") == []


@pytest.mark.parametrize("lasts", [12, 100])
@virtual
async def test_the_old_container_does_not_overwrite_the_jobs_of_the_new_one(lasts):
    """After a crash, the next daemon would take the new job for one that it has added itself."""
    async with Volume(job("long", NIGHTLY), lasts=lasts).running() as site:
        old = await site.start()
        await site.wait_until(10)
        site.jobs.append(job("added", "3 8 * * *", onMissed="run-once"))
        new = await site.deploy(old)
        await site.wait_until(150)
        new.kill()
        await site.wait_until(200)
        third = await site.start("c", wait=5)
        assert site.list_starts("added") == [(third, 200)]
