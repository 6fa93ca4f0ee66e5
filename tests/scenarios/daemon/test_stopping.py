"""Tests the order and the time limits of a shutdown."""

import math
from signal import SIGTERM

import anyio
import anyio.lowlevel
import pytest

from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import run_virtual, until
from cronstable.testing.memory import Point
from tests.daemons import DUE, REPORT, Fleet, Node

pytestmark = pytest.mark.smoke

JOB = {"name": "job", "command": "true", "schedule": "0 8 * * *", "concurrencyPolicy": "Forbid"}
RELEASE_TAKES = 2.0


class SlowToRelease(Node):
    """Once it is stopping, its lease store records the writes and takes ``release_takes`` seconds for the release."""

    release_takes = RELEASE_TAKES

    async def reach_election(self, point, operation):
        await super().reach_election(point, operation)
        if point is Point.BEFORE_COMMIT and self.snapshot().stopping and operation in ("put_entry", "release"):
            self.fleet.writes.append((operation, round(self.clock.now().wall - DUE - 10, 1)))
            await anyio.sleep(self.release_takes if operation == "release" else 0)


def stop_during_a_run(scenario, *, lasts=math.inf, grace=None, election="claims"):
    """Run ``scenario`` from the moment of the stop request, ten seconds into a run. Return when the daemon exits."""
    fleet = Fleet(JOB, election=election, lasts=lasts)
    fleet.node_class, fleet.timing, fleet.writes = SlowToRelease, LeaseTiming.for_ttl(15), []
    fleet.shutdown_grace = grace

    async def main():
        async with fleet.running():
            node = await fleet.start()
            await fleet.wait_until(10)
            node.request_stop()
            await scenario(node)
            await until(lambda: node.has_exited, within=60)
            fleet.exited_after = round(fleet.clock.now().wall - DUE - 10, 1)

    run_virtual(main)
    (process,) = fleet.starts
    fleet.signals = [(number, round(at - DUE - 10, 1)) for at, number in process.signals]
    return fleet


def test_failures_during_a_burst_are_reported_if_they_precede_the_stop_request():
    class Burst(Fleet):
        def script(self, process):
            if len(self.starts) == 150:
                (node,) = self.nodes
                assert self.starts[0].ended_at is not None
                assert not node.get_rows(self.starts[0].job), "the burst defers the record of this run"
                node.request_stop()

    async def main():
        fleet = Burst(*(JOB | {"name": f"job-{number}", "onFailure": REPORT} for number in range(300)))
        fleet.failing = {job["name"] for job in fleet.jobs}
        async with fleet.running():
            node = await fleet.start()
            await until(lambda: node.has_exited, within=20, every=1)
            assert fleet.starts[0].job in {message.job.name for message in fleet.messages}

    run_virtual(main)


def test_a_second_stop_request_ends_runs_without_waiting_for_the_store():
    async def scenario(node):
        node.release_takes = 3600
        await anyio.sleep(0.2)
        node.request_stop()

    fleet = stop_during_a_run(scenario)
    assert fleet.signals == [(SIGTERM, 0.2)]
    assert fleet.exited_after == 1.2


@pytest.mark.parametrize(("delay", "ended_after"), [(7.0, 15.0), (12.0, 15.0), (20.0, 20.0)])
def test_a_delay_after_the_stop_request_counts_against_the_grace_period(delay, ended_after):
    async def scenario(node):
        node.pause()
        await anyio.sleep(delay)
        node.heal()

    assert stop_during_a_run(scenario, grace=15.0, election=None).signals == [(SIGTERM, ended_after)]


def test_the_grace_period_runs_while_the_lease_is_released():
    fleet = stop_during_a_run(lambda node: anyio.lowlevel.checkpoint(), grace=RELEASE_TAKES / 2)
    assert fleet.signals == [(SIGTERM, RELEASE_TAKES / 2)]
    assert fleet.exited_after == RELEASE_TAKES


@pytest.mark.parametrize(("run_ends_after", "notes"), [(0.0, [2.0]), (1.0, [2.0]), (4.5, [3.0, 4.0, 4.5])])
def test_the_lease_is_released_at_once_and_the_handover_note_is_kept_until_the_last_run_ends(run_ends_after, notes):
    fleet = stop_during_a_run(lambda node: anyio.lowlevel.checkpoint(), lasts=10 + run_ends_after)
    assert fleet.writes == [("put_entry", 0.0), ("release", 0.0), *(("put_entry", at) for at in notes)]
    assert fleet.exited_after == max(RELEASE_TAKES, run_ends_after)
    assert fleet.signals == []


def test_a_stray_cancellation_in_a_store_is_an_error_and_no_orderly_stop():
    class Cancelling(Node):
        async def reach_election(self, point, operation):
            await super().reach_election(point, operation)
            if self.clock.now().wall > DUE + 10 and operation == "renew":
                raise anyio.get_cancelled_exc_class()

    fleet = Fleet(JOB, election="claims", lasts=1)
    fleet.node_class = Cancelling

    async def main():
        async with fleet.running():
            node = await fleet.start()
            await until(lambda: node.has_exited, within=600)
            return node.exit_code, len(node.logged("has cancelled one of the daemon's tasks"))

    assert run_virtual(main) == (1, 1)
