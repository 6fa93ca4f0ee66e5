"""Tests the decisions, fleet reports and certificate expiry times that the host exposes to plugins."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from cronstable.daemon.host import DaemonAccess, DaemonHost, Seams
from cronstable.model.decision import Decision, DecisionRecord, DecisionRing, Reason, Verdict
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome, Done
from cronstable.plugin.contract.host import FleetReport, Host, HostSnapshot
from cronstable.runs.recent_output import RecentOutput
from cronstable.system.event_bus import EventBus
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost


def daemon_host(ring: DecisionRing, window: Callable[[str], float] | None = None) -> Host:
    fake = FakeHost(VirtualClock(), fs=SystemFiles())
    seams = Seams(fake.clock, fake.rng, fake.ids, fake.fs, fake.http, fake.threads, fake.processes)

    def snapshot() -> HostSnapshot:
        return fake.snapshot()

    async def do(command: Command, by: Actor) -> CommandOutcome:
        return Done()

    async def runs(job: str, limit: int) -> Sequence[RunRecord]:
        return await fake.runs(job, limit)

    access = DaemonAccess(snapshot, do, ring, runs, fake.stored, window or (lambda job: 0.0))
    return DaemonHost(seams=seams, log=fake.log, bus=EventBus(fake.log), hub=RecentOutput(), daemon=lambda: access)


def fake_host(ring: DecisionRing) -> Host:
    host = FakeHost(VirtualClock())
    host.ring = ring
    return host


@pytest.mark.parametrize("make", [daemon_host, fake_host])
def test_decisions_are_listed_newest_first(make: Callable[[DecisionRing], Host]) -> None:
    ring = DecisionRing()
    host = make(ring)
    for t in range(150):
        for job in ("a", "b"):
            ring.add(DecisionRecord("n", job, t, float(t), Decision(Verdict.RUN, Reason.LEADER)))
    assert [(r.job, r.scheduled_at) for r in host.decisions("a", 2)] == [("a", 149), ("a", 148)]
    assert len(host.decisions("a")) == 100
    assert len(host.decisions("a", 1_000)) == 150
    assert list(host.decisions("a", 0)) == list(host.decisions("a", -1)) == list(host.decisions("nobody")) == []


def test_a_follower_decision_becomes_final_after_the_catch_up_window() -> None:
    ring = DecisionRing()
    host = daemon_host(ring, window=lambda job: 60.0 if job == "claimed" else 0.0)
    now = int(host.clock.now().wall)
    for job in ("claimed", "other"):
        for t in (now - 61, now - 59):
            ring.add(DecisionRecord("n", job, t, t, Decision(Verdict.SKIP, Reason.NOT_LEADER), provisional=True))
    assert [r.provisional for r in host.decisions("claimed")] == [True, False]
    assert [r.provisional for r in host.decisions("other")] == [False, False]
    assert all(r.provisional for r in ring), "what is remembered stays open to a later word"


def test_an_empty_fleet_report_clears_the_published_one() -> None:
    host = daemon_host(DecisionRing())
    assert isinstance(host, DaemonHost)
    report = FleetReport("gossip", ({"node_name": "a"},), 1.0)
    host.publish(report)
    assert host.fleet == {"gossip": report}
    host.publish(FleetReport("gossip", ()))
    assert host.fleet == {}


def test_certificate_expiry_times_are_replaced_per_use() -> None:
    host = daemon_host(DecisionRing())
    assert isinstance(host, DaemonHost)
    host.certificates("gossip", [("ca.pem", 5.0), ("cert.pem", 6.0)])
    host.certificates("mesh", [("cert.pem", 7.0)])
    host.certificates("gossip", [("cert.pem", 9.0)])
    assert host.expiries == {("mesh", "cert.pem"): 7.0, ("gossip", "cert.pem"): 9.0}
    host.certificates("gossip", [])
    assert host.expiries == {("mesh", "cert.pem"): 7.0}
