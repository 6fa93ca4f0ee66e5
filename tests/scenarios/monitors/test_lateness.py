"""Tests lateness alerts and recovery on virtual time."""

from contextlib import asynccontextmanager

import pytest
import yaml

from cronstable.api import Pause
from cronstable.model.runs import Outcome
from cronstable_daemon.features.monitors.rules.lateness import Breach
from tests.case_files import CASES
from tests.daemons import DUE, REPORT, Fleet, virtual

NEVER = "0 0 1 1 *"


def read_case(name):
    return yaml.safe_load((CASES / f"{name}.yaml").read_text())


def job(sla, schedule="* * * * *", **keys):
    limits = {"sla": sla, "onLate": REPORT} if sla else {}
    return {"name": "job", "command": "true", "schedule": schedule, **limits, **keys}


class World(Fleet):
    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, at=DUE - 30, **keys)

    @asynccontextmanager
    async def until(self, second):
        """Start a node, run the block, and then wait until ``second``."""
        async with self.running():
            yield await self.start()
            await self.wait_until(second)

    @property
    def checks(self):
        """The check of each message."""
        return [message.facts.check for message in self.messages]

    @property
    def late(self):
        """The current breaches, each with the second at which it was first seen."""
        late = self.nodes[-1].snapshot().late
        assert all(late.values())
        return {found.check: round(found.since - DUE, 3) for breaches in late.values() for found in breaches}


@virtual
async def test_a_blocked_job_alerts_once_and_then_recovers():
    case = read_case("report-late-alert-latches")
    async with (world := World(job(case["input"]["job"]["sla"]), election="scripted")).until(870) as node:
        await world.wait_until(70)
        world.leader = None
        await world.wait_until(659)
        assert list(world.late) == ["lateAfter"]
        world.leader = "a"
        await world.wait_until(780)
        assert world.late == {}
    assert world.checks == ["lateAfter"] * case["expected"]["alerts"] == ["lateAfter"]
    assert node.snapshot().tally.jobs["job"].breaches == {"lateAfter": 1}


@virtual
async def test_a_long_run_breaches_only_the_duration_limit():
    world = World(job({"lateAfterSeconds": 60, "maxRuntimeSeconds": 90}, "0 8 * * *"), lasts=500.0)
    async with world.until(370):
        pass
    assert world.checks == ["maxRuntime"]


@pytest.mark.parametrize(
    ("keys", "checks"),
    [
        ({"alert": REPORT}, ["maxTimeSinceSuccess"]),
        ({"alert": REPORT, "onLate": REPORT}, ["maxTimeSinceSuccess"]),
        ({"alert": REPORT, "onLate": {}}, []),
        ({"alert": {**REPORT, "enabled": False}}, []),
    ],
)
@virtual
async def test_without_on_late_a_breach_goes_to_the_alert(keys, checks):
    async with (world := World(job({}, NEVER, **keys) | {"sla": {"maxTimeSinceSuccessSeconds": 60}})).until(200):
        pass
    assert world.checks == checks


@virtual
async def test_a_long_run_between_two_checks_is_reported():
    # A run lasts from second 5 to second 50, and checks follow each full minute.
    async with (world := World(job({"maxRuntimeSeconds": 30}, "5 * * * * * *"), lasts=45.0)).until(270):
        await world.wait_until(150)
        world.lasts = 1.0
    assert world.checks == ["maxRuntime"]
    assert "a run took 45 s" in world.messages[0].record.fail_reason
    assert world.late == {}


@virtual
async def test_a_long_run_alert_clears_at_the_check_after_its_end():
    async with (world := World(job({"maxRuntimeSeconds": 30}, "5 0 8 * * * *"), lasts=90.0)).until(270):
        await world.wait_until(155)
        assert world.late == {}
    assert world.checks == ["maxRuntime"]


@virtual
async def test_a_late_start_between_two_checks_is_reported():
    world = World(job({"lateAfterSeconds": 20}, "5,10 0 8 * * * *", concurrencyPolicy="Queue"), lasts=40.0)
    async with world.until(270):
        await world.wait_until(25)
        world.lasts = 0.0
    assert world.checks == ["lateAfter"]
    assert "a run has started 35 s after its scheduled time" in world.messages[0].record.fail_reason


@virtual
async def test_limits_that_a_reload_brings_are_watched_from_the_next_full_minute_on():
    async with (world := World(job({}), election="scripted")).until(670) as node:
        await world.wait_until(370)
        world.lasts = 500.0
        await node.reload(job({"maxRuntimeSeconds": 90}))
        # The next run starts at second 420 and is too long from second 510 on.
        await world.wait_until(490)
        assert world.late == {}
        await world.wait_until(610)
        assert world.late == {"maxRuntime": 540.5}
    assert world.checks == ["maxRuntime"]


@virtual
async def test_a_job_that_a_reload_leaves_without_limits_is_no_longer_late():
    async with (world := World(job({"maxRuntimeSeconds": 90}), lasts=500.0)).until(230) as node:
        await world.wait_until(170)
        assert list(world.late) == ["maxRuntime"]
        await node.reload(job({}))
    assert world.late == {}


@virtual
async def test_a_success_that_came_too_early_is_suspicious():
    key = read_case("report-early-finish-suspicious")["expected"]["optional_feature"].split(".")[1].split()[0]
    async with (world := World(job({key: 30}))).until(570):
        await world.wait_until(170)
        world.lasts = 45.0
    assert world.checks == [key.removesuffix("Seconds")]
    assert world.late == {}
    assert "took only" in world.messages[0].record.fail_reason


@pytest.mark.parametrize("name", ["report-early-failure-is-not-suspicious", "report-early-again-after-a-long-success"])
@virtual
async def test_only_successes_are_reported_as_too_early_and_each_once(name):
    case = read_case(f"extra/{name}")
    runs = case["input"]["runs"]
    async with (world := World(job(case["input"]["job"]["sla"]))).until(60 * len(runs) + 50):
        for minute, (lasts, outcome) in enumerate(runs):
            await world.wait_until(60 * minute - 10)
            world.lasts, world.failing = lasts, {"job"} if Outcome(outcome) is Outcome.FAILURE else set()
    assert len(world.messages) == case["expected"]["alerts"]


@virtual
async def test_time_since_the_last_success_counts_from_the_start_of_the_watch():
    async with (world := World(job({"maxTimeSinceSuccessSeconds": 3600}, NEVER))).until(7270):
        pass
    assert world.checks == ["maxTimeSinceSuccess"]
    assert world.messages[0].facts.last_success_at is None
    assert 3600 < world.messages[0].facts.observed < 3700


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sla", "leaders", "moves_at"),
    [({"lateAfterSeconds": 60, "maxTimeSinceSuccessSeconds": 600}, "ba", 1770), ({"lateAfterSeconds": 60}, "ab", 70)],
    ids=["a follower that takes over", "a former owner"],
)
@virtual
async def test_the_time_under_another_owner_causes_no_alert(sla, leaders, moves_at):
    world = World(job(sla), election="scripted")
    world.leader = leaders[0]
    async with world.until(1870):
        await world.wait_until(moves_at)
        world.leader = leaders[1]
    assert len(world.starts) == 2
    assert world.messages == []


@pytest.mark.slow
@virtual
async def test_a_second_outage_is_a_second_alert():
    case = read_case("extra/report-late-again-after-recovery")
    async with (world := World(job(case["input"]["job"]["sla"]), election="scripted")).until(1970):
        for second, leader in [(570, None), (870, "a"), (1470, None), (1770, "a")]:
            await world.wait_until(second)
            world.leader = leader
    assert len(world.messages) == case["expected"]["alerts"]


@virtual
async def test_a_pause_is_not_late():
    case = read_case("extra/report-pause-is-not-late")
    async with (world := World(job(case["input"]["job"]["sla"]))).until(4170) as node:
        await world.wait_until(70)
        await node.do(Pause("job", DUE + 3670.0))
    assert len(world.messages) == case["expected"]["alerts"]


@virtual
async def test_a_failed_check_stops_neither_the_watch_nor_the_job(monkeypatch):
    monkeypatch.setattr(Breach, "description", property(lambda _: 1 / 0))
    world = World(job({"maxRuntimeSeconds": 30}, "5 * * * * * *"), lasts=45.0)
    world.expects_tracebacks = True
    async with world.until(270) as node:
        await world.wait_until(115)
        assert node.logged("the lateness check failed")
        world.lasts = 1.0
    assert [row.outcome for row in node.get_rows()] == [Outcome.SUCCESS] * 5
    assert world.late == {}


@virtual
async def test_a_job_that_is_removed_is_forgotten():
    async with (world := World(job({"lateAfterSeconds": 60}))).until(970) as node:
        await world.wait_until(70)
        world.jobs = []
        await node.reload()
        await world.wait_until(170)
        await node.reload(job({"lateAfterSeconds": 60}, NEVER))
    assert world.messages == []
    assert world.late == {}
