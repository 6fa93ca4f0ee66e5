"""Alerts and heartbeats of whole daemons that share a lease and a state store, on virtual time."""

import json
import logging
from functools import cache

import anyio
import pytest

from cronstable.api import (
    Capability,
    HttpResponse,
    NotDelivered,
    StoreInfo,
    StoreUnavailable,
    Topology,
    template_variables,
)
from cronstable.builtin import heartbeat
from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config import load
from cronstable.daemon.assembly import assemble
from cronstable.daemon.components import Dependencies
from cronstable.daemon.host import Seams
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord
from cronstable.plugin.manager import load_plugins
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import InlineThreads, NoProcesses, SeededIds, SeededRng
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore

get_plugins = cache(lambda: load_plugins({}))
TIMING = LeaseTiming(ttl=15, renew_every=10, round_deadline=4, op_timeout=2, poll=5)
REPORT = {"shell": {"command": "page"}}


class SharedStore(MemoryStateStore):
    def __init__(self, fleet):
        super().__init__(fleet.clock, fleet.contents)
        self.fleet = fleet

    def check(self):
        if self.fleet.store_down:
            raise StoreUnavailable("down")

    async def open(self):
        self.check()
        return StoreInfo("memory", Topology.SHARED, "test")

    async def get(self, document):
        self.check()
        found = await super().get(document)
        # Let another node write between this read and the caller's write.
        await anyio.lowlevel.checkpoint()
        return found


class Fleet:
    """Daemons with one job, which fails on the nodes in ``failing``. It also acts as their notifier and HTTP client."""

    def __init__(self, tasks, path, config):
        self.tasks, self.path, self.config = tasks, path, config
        self.clock = VirtualClock.of_loop(wall=1_800_000_030.0)
        self.lease, self.contents = MemoryLease(), Contents()
        self.daemons, self.scopes = {}, {}
        self.runs, self.messages, self.pings = [], [], []
        self.failing = ""
        self.store_down = self.lease_down = self.receiver_down = False

    @property
    def alerts(self):
        return [(message["alert"], message["streak"]) for message in self.messages]

    async def wait(self, minutes):
        await self.clock.sleep(60 * minutes)

    def kill_leader(self):
        (name,) = [name for name, daemon in self.daemons.items() if daemon.snapshot().cluster.is_leader]
        del self.daemons[name]
        self.scopes[name].cancel()

    def start(self, name):
        self.path.write_text(json.dumps(self.config))
        first = load(str(self.path), plugins=get_plugins(), environ={}, hostname=name)
        assert first.config is not None, first.findings
        clock = self.clock

        async def execute(request, on_started, permit):
            permit()
            began = clock.now().wall
            on_started(LiveRun(request.key, 2**30, began))
            await clock.sleep(1)
            outcome = Outcome.FAILURE if name in self.failing else Outcome.SUCCESS
            self.runs.append((name, outcome))
            return RunRecord(request.key, outcome, int(name in self.failing), began, began + 1, 1.0)

        async def reach_lease(point, operation):
            if self.lease_down or name not in self.daemons:
                raise StoreUnavailable("down")

        def elect(config, context, host):
            store, timing = MemoryLeaseStore(self.lease, clock=clock, at=reach_lease), TIMING
            return LeaseBackend(
                store, context, host, timing=timing, capabilities=frozenset({Capability.OCCURRENCE_CLAIMS})
            )

        seams = Seams(
            clock=clock,
            rng=SeededRng(name),
            ids=SeededIds(name),
            fs=SystemFiles(),
            http=self,
            threads=InlineThreads(clock),
            processes=NoProcesses(),
        )
        deps = Dependencies(
            seams=seams,
            plugins=get_plugins(),
            make_election=elect,
            make_service=lambda provided, settings, host: heartbeat.make(settings, host),
            make_notifier=lambda provided, settings, host: self,
            make_store=lambda config, host: SharedStore(self),
            make_execute=lambda host, hub, node: execute,
            load=lambda: first,
            hostname=name,
            log=logging.getLogger(f"test.{name}"),
            configure_logging=lambda section: None,
        )
        self.daemons[name] = assemble(first, first.config, deps)
        self.tasks.start_soon(self.serve, name)

    async def serve(self, name):
        with anyio.CancelScope() as self.scopes[name]:
            await self.daemons[name].run()

    async def send(self, message):
        if self.receiver_down:
            raise NotDelivered("down", retry=True)
        self.messages.append(template_variables(message))

    async def request(self, method, url, **options):
        self.pings.append((method, url))
        return HttpResponse(500 if self.receiver_down else 200, {}, b"")


@pytest.fixture
def play(tmp_path, monkeypatch):
    # Polling takes most of the CPU time of a virtual hour.
    monkeypatch.setattr("cronstable.election.manager.POLL_INTERVAL", 10.0)

    def run(scenario, nodes="ab", without=(), **job):
        config = {
            "jobs": [{"name": "sync", "command": "sync", "schedule": "* * * * *", "alert": {"report": REPORT}, **job}],
            "cluster": {"backend": "filesystem", "filesystem": {"path": str(tmp_path)}},
            "state": {"backend": "memory"},
            "heartbeat": {"url": {"value": "https://monitor.example/sesame"}},
        }

        async def main():
            async with anyio.create_task_group() as tasks:
                fleet = Fleet(tasks, tmp_path / "c.yaml", {key: config[key] for key in config if key not in without})
                for name in nodes:
                    fleet.start(name)
                await fleet.wait(1)
                await scenario(fleet)
                tasks.cancel_scope.cancel()
            return fleet

        return run_virtual(main)

    return run


def test_an_hour_of_failures_through_three_takeovers_sends_one_alert_and_one_recovery(play):
    async def scenario(fleet):
        fleet.failing = "abcdef"
        for replacement in "def":
            await fleet.wait(15)
            fleet.kill_leader()
            fleet.start(replacement)
        await fleet.wait(15)
        fleet.failing = ""
        await fleet.wait(7)

    fleet = play(scenario, "abc")
    assert len({node for node, outcome in fleet.runs if outcome is Outcome.FAILURE}) == 4
    assert fleet.alerts == [("failing", 1), ("recovered", 60)]
    recovery = fleet.messages[1]
    assert (recovery["subject"], recovery["success"]) == ("Cron job 'sync' has recovered", True)
    assert "failures in a row: 60\nfirst failure: 2027-01-15T08:02:01" in recovery["message"]
    assert "last success: 2027-01-15T08:01:01" in recovery["message"]
    assert [name for name in fleet.contents.documents if name.startswith("alerts/")] == []


@pytest.mark.parametrize(("repeat_after", "reminders"), [(300, 2), (0, 0)])
def test_a_new_leader_sends_the_reminders_of_a_job_that_has_not_run_again(play, repeat_after, reminders):
    async def scenario(fleet):
        fleet.failing = "abc"
        await fleet.wait(2)
        fleet.kill_leader()
        await fleet.wait(11)

    fleet = play(scenario, "abc", schedule="2 8 * * *", alert={"report": REPORT, "repeatAfter": repeat_after})
    assert fleet.alerts == [("failing", 1)] + [("reminder", 1)] * reminders


def test_a_new_leader_resends_an_alert_that_was_not_delivered(play):
    async def scenario(fleet):
        fleet.failing, fleet.receiver_down = "ab", True
        await fleet.wait(1)
        fleet.kill_leader()
        fleet.receiver_down = False
        await fleet.wait(12)

    assert [kind for kind, _ in play(scenario).alerts] == ["failing"]


def test_an_alert_is_sent_during_a_store_outage_and_saved_afterwards(play):
    async def scenario(fleet):
        fleet.failing, fleet.store_down = "ab", True
        await fleet.wait(3)
        assert fleet.alerts == [("failing", 1)]
        fleet.store_down = False
        await fleet.wait(1)
        fleet.kill_leader()
        await fleet.wait(1)
        fleet.failing = ""
        await fleet.wait(1)

    assert play(scenario).alerts == [("failing", 1), ("recovered", 5)]


def test_one_node_s_success_does_not_end_the_alert_of_another(play):
    async def scenario(fleet):
        fleet.failing = "b"
        await fleet.wait(3)

    assert [(m["alert"], m["host"]) for m in play(scenario, clusterPolicy="EveryNode").messages] == [("failing", "b")]


@pytest.mark.parametrize(
    ("retries", "seconds", "alerts"),
    [(2, 35, []), (2, 60, [("failing", 3), ("recovered", 3)]), (-1, 35, [("failing", 1), ("recovered", 1)])],
)
def test_an_alert_waits_for_limited_retries_and_needs_no_store(play, retries, seconds, alerts):
    async def scenario(fleet):
        fleet.failing = "a"
        await fleet.clock.sleep(seconds)
        fleet.failing = ""
        await fleet.wait(2)

    retry = {"maximumRetries": retries, "initialDelay": 10, "maximumDelay": 10, "backoffMultiplier": 1}
    assert play(scenario, "a", without=("state", "cluster"), onFailure={"retry": retry}).alerts == alerts


def test_an_interrupted_run_that_two_nodes_report_at_once_is_one_failure(play):
    async def scenario(fleet):
        record = RunRecord(
            RunKey("r", "sync", 0), Outcome.UNKNOWN, None, None, fleet.clock.now().wall, None, "interrupted"
        )
        for daemon in fleet.daemons.values():
            daemon.parts.reports.report_result(daemon.jobs["sync"], record, will_retry=False)
        await fleet.wait(1)

    assert play(scenario).alerts == [("failing", 1), ("recovered", 1)]


def test_the_heartbeat_follows_the_leader_and_stops_without_one(play, caplog):
    async def count_pings(fleet):
        await fleet.wait(0.7)
        fleet.pings.clear()
        await fleet.wait(2)
        return len(fleet.pings)

    async def scenario(fleet):
        assert await count_pings(fleet) == 2
        fleet.kill_leader()
        assert await count_pings(fleet) == 2
        fleet.receiver_down = True
        await fleet.wait(3)
        fleet.lease_down = True
        assert await count_pings(fleet) == 0

    play(scenario, "abc")
    assert caplog.text.count("heartbeat: the ping failed: HTTP 500") == 1
    assert "sesame" not in caplog.text
