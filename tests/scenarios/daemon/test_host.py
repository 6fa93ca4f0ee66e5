"""Tests the decisions, fleet reports and certificate expiry times that the host exposes to plugins."""

import pytest

from cronstable.api import FleetReport
from cronstable.model.events import Decided
from cronstable.testing.clock import run_virtual
from cronstable.testing.host import FakeHost
from tests.daemons import DUE, Fleet, make_job


def play(scenario, *jobs, **options):
    async def main():
        async with Fleet(*jobs or [make_job()], **options).running() as fleet:
            await scenario(fleet, await fleet.start())

    run_virtual(main)


def test_the_daemon_and_the_fake_host_list_decisions_newest_first():
    async def scenario(fleet, node):
        fleet.leader = "b"
        await fleet.wait_until(149.5)
        fake = FakeHost(fleet.clock)
        for event in node.events:
            if isinstance(event, Decided):
                fake.ring.add(event.record)
        for host in (node.host, fake):
            assert [(r.job, r.scheduled_at - DUE) for r in host.decisions("x", 2)] == [("x", 149), ("x", 148)]
            assert len(host.decisions("x")) == 100
            assert len(host.decisions("x", 1_000)) == 150
            assert [*host.decisions("x", 0), *host.decisions("x", -1), *host.decisions("nobody")] == []

    play(scenario, *(make_job(name, "* * * * * * *") for name in "xy"), election="scripted", at=DUE - 0.5)


@pytest.mark.parametrize(("election", "has_window"), [("claims", True), ("lease", False)])
def test_a_follower_decision_becomes_final_after_the_catch_up_window(election, has_window):
    async def scenario(fleet, leader):
        follower = await fleet.start("b")
        await fleet.wait_until(61)
        records = follower.host.decisions("job")
        assert [(r.scheduled_at - DUE, r.provisional) for r in records] == [(2, has_window), (0, False)]
        fleet.clock.step_wall(-61)
        assert all(r.provisional for r in follower.host.decisions("job")), "the stored decisions are unchanged"

    play(scenario, make_job(schedule="0,2 0 8 * * * *"), election=election, cluster={"catchUp": {"window": 60}})


def test_an_empty_fleet_report_clears_the_published_one():
    async def scenario(fleet, node):
        report = FleetReport("gossip", ({"node_name": "a"},), 1.0)
        node.host.publish(report)
        assert node.snapshot().fleet == report
        node.host.publish(FleetReport("gossip", ()))
        assert node.snapshot().fleet is None

    play(scenario)


def test_certificate_expiry_times_are_replaced_per_use():
    async def scenario(fleet, node):
        node.host.certificates("gossip", [("ca.pem", 5.0), ("cert.pem", 6.0)])
        node.host.certificates("mesh", [("cert.pem", 7.0)])
        node.host.certificates("gossip", [("cert.pem", 9.0)])
        assert node.snapshot().certificates == {("mesh", "cert.pem"): 7.0, ("gossip", "cert.pem"): 9.0}
        node.host.certificates("gossip", [])
        assert node.snapshot().certificates == {("mesh", "cert.pem"): 7.0}

    play(scenario)
