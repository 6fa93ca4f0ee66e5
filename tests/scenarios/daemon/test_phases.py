"""The calls in ``assembly.py`` whose absence would only make a daemon late, or wrong with a slow store."""

import math
from dataclasses import replace

import anyio
import pytest
from msgspec import structs

from cronstable.api import LeaderChanged, Pause, StartRun
from cronstable.testing.clock import until
from cronstable_daemon import assembly
from cronstable_daemon.engine.state.rules.counters import decode_counters
from cronstable_daemon.lifecycle.components.build import build_components
from cronstable_daemon.lifecycle.phases import Phases
from tests.daemons import DUE, REPORT, Fleet, Node, virtual

pytestmark = pytest.mark.smoke

JOB = {"name": "job", "command": "true", "schedule": "* * * * *"}
RETRY = {"maximumRetries": 1, "initialDelay": 5, "maximumDelay": 5, "backoffMultiplier": 1}
PHASES = pytest.mark.parametrize("phase", [0.1, 0.6])
"""Offsets against the polls that would notice the same change later."""


class SlowNode(Node):
    """A call to the state store takes a second if its description contains ``Fleet.slow``."""

    async def reach_state(self, operation, *arguments):
        if self.fleet.slow and self.fleet.slow in repr((operation, *arguments)):
            await anyio.sleep(1)
        await super().reach_state(operation, *arguments)


class SlowFleet(Fleet):
    node_class, slow = SlowNode, None


async def wait_to_lead(node):
    """Return the wall time at which the node becomes the leader."""
    await until(lambda: any(isinstance(e, LeaderChanged) and e.is_leader for e in node.events), within=30)
    return next(event.at for event in node.events if isinstance(event, LeaderChanged))


@pytest.mark.parametrize(
    ("slow", "keys"),
    [("paused/", {}), ("runs/", {"onlyIfLastSucceeded": True}), ("running/", {"concurrencyPolicy": "Forbid"})],
)
@virtual
async def test_the_first_decision_waits_for_the_stored_state(slow, keys):
    async with SlowFleet(JOB | keys, state="local").running() as fleet:
        fleet.failing, fleet.lasts = {"job"}, math.inf if slow == "running/" else 0
        node = await fleet.start()
        await fleet.wait_until(1)
        if slow == "paused/":
            await node.do(Pause("job", DUE + 3600))
        await fleet.wait_until(59.5)
        node.kill(with_jobs=False)
        fleet.slow = slow
        node = await fleet.start()
        await fleet.wait_until(70)
        assert (len(fleet.starts), node.get_decision("job", DUE + 60).decision.verdict) == (1, "skip")


@PHASES
@virtual
async def test_a_new_leader_catches_up_at_once(phase):
    async with Fleet(JOB, election="claims").running() as fleet:
        a = await fleet.start("a", wait=phase)
        b = await fleet.start("b")
        await fleet.wait_until(-1)
        a.kill()
        await wait_to_lead(b)
        await anyio.sleep(0.1)
        assert [(start.node, start.at) for start in fleet.starts] == [("b", DUE)]


@PHASES
@virtual
async def test_a_new_leader_looks_for_waiting_work_at_once(phase):
    async with Fleet(JOB | {"schedule": "@reboot"}, election="scripted", state="shared").running() as fleet:
        node = await fleet.start("b")
        await fleet.wait_until(phase)
        fleet.leader = "b"
        fleet.state_calls.clear()
        await wait_to_lead(node)
        await anyio.sleep(0.05)
        listed = {call[-1] for call in fleet.state_calls if isinstance(call[-1], str)}
        assert (len(fleet.starts), {"retries/", "running/"} - listed) == (1, set())


@PHASES
@virtual
async def test_a_reload_starts_a_waiting_reboot_job_at_once(phase):
    async with Fleet(JOB | {"schedule": "@reboot"}, election="scripted").running() as fleet:
        node = await fleet.start("b")
        (job,) = fleet.jobs
        await node.reload(job | {"name": "other", "schedule": "@yearly"})
        fleet.leader = "b"
        await fleet.wait_until(phase)
        assert fleet.starts == []
        await node.reload(job)
        await anyio.sleep(0.05)
        assert len(fleet.starts) == 1


@virtual
async def test_the_lag_of_the_event_loop_is_measured():
    async with Fleet(JOB).running() as fleet:
        node = await fleet.start()
        fleet.clock.advance(3)
        await anyio.sleep(10)
        assert node.snapshot().tally.loop_lag[1] == pytest.approx(3)


@virtual
async def test_a_reload_drops_the_counters_of_removed_jobs():
    async with Fleet(JOB).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(1)
        assert list(node.snapshot().tally.jobs) == ["job"]
        await node.reload(JOB | {"name": "other"})
        assert list(node.snapshot().tally.jobs) == []


@virtual
async def test_a_reporter_that_was_off_is_parsed_again_after_a_reload():
    async with Fleet(JOB | {"onSuccess": REPORT}).running() as fleet:
        shell, settings = fleet.plugins.notifiers["shell"], [None]
        shell = structs.replace(shell, descriptor=replace(shell.descriptor, parse=lambda section: settings[-1]))
        fleet.plugins = structs.replace(fleet.plugins, notifiers={**fleet.plugins.notifiers, "shell": shell})
        node = await fleet.start()
        await fleet.wait_until(1)
        assert fleet.messages == []
        settings.append("on")
        await node.reload()
        await fleet.wait_until(61)
        assert len(fleet.messages) == 1


@virtual
async def test_an_idempotent_start_is_answered_as_soon_as_its_run_has_started():
    async with Fleet(JOB, lasts=100).running() as fleet:
        node, began = await fleet.start(), anyio.current_time()
        await node.do(StartRun("job", idempotency_key="once"))
        assert (len(fleet.starts), anyio.current_time() - began < 1) == (1, True)


class SlowToTell(Node):
    """Stores, receivers and the threads that redact output all take a while."""

    def make_dependencies(self):
        run = self.threads.run

        async def run_slowly(call, *, timeout, lane="default"):
            await anyio.sleep(self.fleet.delays.get(lane, 0))
            return await run(call, timeout=timeout, lane=lane)

        self.threads.run = run_slowly
        return super().make_dependencies()

    async def reach_state(self, operation, *arguments):
        await anyio.sleep(max([0.01, *(s for text, s in self.fleet.delays.items() if text in repr(arguments[:1]))]))
        await super().reach_state(operation, *arguments)

    async def send(self, message):
        await anyio.sleep(1)
        await super().send(message)

    async def request(self, method, url, **keys):
        await anyio.sleep(1)
        return await super().request(method, url, **keys)


def read_documents(fleet, prefix):
    return [document for name, document in fleet.get_contents().documents.items() if name.startswith(prefix)]


def count_successes(fleet):
    streams = [name for name in fleet.get_contents().streams if name.startswith("counters/")]
    return sum(counts.success for name in streams for counts in decode_counters(fleet.read_stream(name)[-1]).values())


FLUSHED = {
    "report": ({"onSuccess": REPORT}, {}, lambda fleet: len(fleet.messages) == 1),
    "check-in": ({"monitor": {"url": {"value": "http://localhost/a"}}}, {}, lambda fleet: len(fleet.requests) == 4),
    "row": ({}, {"runs/": 1}, lambda fleet: len(fleet.read_stream("runs/job")) == 2),
    "run list": ({}, {"running/": 1}, lambda fleet: not read_documents(fleet, "running/")),
    "counters": ({}, {}, lambda fleet: count_successes(fleet) == 1),
    "output": (
        {"archiveOutput": True, "captureStdout": True},
        {"archive": 1},
        lambda fleet: len(fleet.read_stream("logs/job")) == 2,
    ),
    "alert": (
        {"alert": REPORT},
        {"alerts/": 0.5},
        lambda fleet: (
            [m.alert.kind for m in fleet.messages] == ["failing", "recovered"] and not read_documents(fleet, "alerts/")
        ),
    ),
}
"""The keys of a job, the delays, and what must be true after the daemon's exit."""


@pytest.mark.parametrize("what", FLUSHED)
@virtual
async def test_a_stopping_daemon_flushes_what_its_last_run_leaves(what):
    keys, delays, is_flushed = FLUSHED[what]
    async with Fleet(JOB | keys, state="shared", lasts=5).running() as fleet:
        fleet.node_class, fleet.delays, fleet.failing = SlowToTell, delays, {"job"}
        fleet.script = lambda process: setattr(process, "stdout", b"done\n")
        node = await fleet.start()
        await fleet.wait_until(30)
        fleet.failing = set()
        await fleet.wait_until(62)
        await node.stop()
        assert is_flushed(fleet)


@virtual
async def test_a_stopping_daemon_releases_its_slot_and_says_that_it_has_stopped():
    job = JOB | {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}
    async with Fleet(job, election="scripted", state="shared", lasts=5).running() as fleet:
        fleet.node_class, fleet.delays = SlowToTell, {"slots/": 1}
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(3)
        await a.stop()
        runs = b.snapshot().cluster_runs
        await runs.refresh()
        assert {member.name: member.status for member in runs.list_members()} == {"a": "stopped", "b": "up"}
        fleet.delays = {}
        await b.do(StartRun("job"))
        await anyio.sleep(0.5)
        assert [start.node for start in fleet.starts] == ["a", "b"]


@virtual
async def test_the_daemon_passes_on_every_kind_of_call_of_a_feature():
    """The lists of ``Phases`` have defaults, so mypy would accept an assembly that forgets one."""
    added = Phases(**{name: [object()] for name in Phases.__struct_fields__})
    async with Fleet().running() as fleet:
        node = await fleet.start()
        first = node.load()
        joined = assembly.list_phases(build_components(first, first.config, node.make_dependencies()), added)
    assert [name for name in added.__struct_fields__ if getattr(added, name)[0] not in getattr(joined, name)] == []
