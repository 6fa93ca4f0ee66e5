"""Alerts and heartbeats of whole daemons that share a lease and a state store, on virtual time."""

import math
from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import Drain, HttpResponse, NotDelivered, RecordsUnreadable, template_variables
from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import until
from tests.daemons import DUE, REPORT, Fleet, Node, virtual


class AlertingNode(Node):
    async def reach_election(self, point, operation):
        self.election_down = self.fleet.lease_down
        await super().reach_election(point, operation)

    async def reach_state(self, operation, *arguments):
        self.state_down = self.fleet.store_down
        await super().reach_state(operation, *arguments)

    async def send(self, message):
        if self.fleet.receiver_down:
            raise NotDelivered("down", retry=True)
        await super().send(message)

    async def request(self, method, url, **options):
        await super().request(method, url, **options)
        return HttpResponse(500 if self.fleet.receiver_down else 200, {}, b"")


class World(Fleet):
    """Daemons with one job, which fails on the nodes in ``failing_nodes``."""

    node_class = AlertingNode

    def __init__(self, election="claims", state="shared", **keys):
        job = {"name": "sync", "command": "sync", "schedule": "* * * * *", "alert": REPORT, **keys}
        heartbeat = {"url": {"value": "https://monitor.example/sesame"}}
        super().__init__(job, election=election, state=state, at=DUE + 30, lasts=1.0, heartbeat=heartbeat)
        self.timing = LeaseTiming(ttl=15, renew_every=10, round_deadline=4, op_timeout=2)
        self.failing_nodes = ""
        self.store_down = self.lease_down = self.receiver_down = False

    def script(self, process):
        process.exit_code = int(process.node in self.failing_nodes)

    @asynccontextmanager
    async def warmed_up(self, names="ab"):
        """Run the block after the nodes' first minute."""
        async with self.running():
            for name in names:
                await self.start(name, wait=0)
            await self.wait(1)
            yield self

    async def wait(self, minutes):
        await anyio.sleep(60 * minutes)

    def kill_leader(self):
        (leader,) = [node for node in self.nodes if node.is_running and node.leads]
        leader.kill()
        return leader

    @property
    def variables(self):
        """The template variables of each alert."""
        return [template_variables(message) for message in self.messages if message.alert]

    @property
    def alerts(self):
        return [(message["alert"], message["streak"]) for message in self.variables]


@pytest.mark.slow
@virtual
async def test_an_hour_of_failures_through_three_takeovers_sends_one_alert_and_one_recovery():
    async with World().warmed_up("abc") as world:
        world.failing_nodes = "abcdef"
        for replacement in "def":
            await world.wait(15)
            world.kill_leader()
            await world.start(replacement, wait=0)
        await world.wait(15)
        world.failing_nodes = ""
        await world.wait(7)
    assert len({start.node for start in world.starts if start.exit_code}) == 4
    assert world.alerts == [("failing", 1), ("recovered", 60)]
    recovery = world.variables[1]
    assert (recovery["subject"], recovery["success"]) == ("Cron job 'sync' has recovered", True)
    assert recovery["message"] == "sync has recovered after 60 failures since 2027-01-15 08:02:01 UTC.\n"
    assert recovery["last_success_at"].startswith("2027-01-15T08:01:01")
    assert [name for name in world.get_contents().documents if name.startswith("alerts/")] == []


@pytest.mark.slow
@pytest.mark.parametrize(("repeat_after", "reminders"), [(300, 2), (0, 0)])
@virtual
async def test_a_new_leader_sends_the_reminders_of_a_job_that_has_not_run_again(repeat_after, reminders):
    async with World(schedule="2 8 * * *", alert={**REPORT, "repeatAfter": repeat_after}).warmed_up("abc") as world:
        world.failing_nodes = "abc"
        await world.wait(2)
        world.kill_leader()
        await world.wait(11)
    assert world.alerts == [("failing", 1)] + [("reminder", 1)] * reminders


@pytest.mark.slow
@virtual
async def test_a_new_leader_resends_an_alert_that_was_not_delivered():
    async with World().warmed_up() as world:
        world.failing_nodes, world.receiver_down = "ab", True
        await world.wait(1)
        world.kill_leader()
        world.receiver_down = False
        await world.wait(12)
    assert [kind for kind, _ in world.alerts] == ["failing"]


@pytest.mark.slow
@virtual
async def test_an_alert_is_sent_during_a_store_outage_and_saved_afterwards():
    async with World().warmed_up() as world:
        world.failing_nodes, world.store_down = "ab", True
        await world.wait(3)
        assert world.alerts == [("failing", 1)]
        world.store_down = False
        await world.wait(1)
        world.kill_leader()
        await world.wait(1)
        world.failing_nodes = ""
        await world.wait(1)
    assert world.alerts == [("failing", 1), ("recovered", 5)]


@virtual
async def test_one_node_s_success_does_not_end_the_alert_of_another():
    async with World(clusterPolicy="EveryNode").warmed_up() as world:
        world.failing_nodes = "b"
        await world.wait(3)
    assert [(message["alert"], message["host"]) for message in world.variables] == [("failing", "b")]


@pytest.mark.parametrize(
    ("retries", "seconds", "alerts"),
    [(2, 35, []), (2, 60, [("failing", 3), ("recovered", 3)]), (-1, 35, [("failing", 1), ("recovered", 1)])],
)
@virtual
async def test_an_alert_waits_for_limited_retries_and_needs_no_store(retries, seconds, alerts):
    retry = {"maximumRetries": retries, "initialDelay": 10, "maximumDelay": 10, "backoffMultiplier": 1}
    async with World(election=None, state=None, onFailure={"retry": retry}).warmed_up("a") as world:
        world.failing_nodes = "a"
        await anyio.sleep(seconds)
        world.failing_nodes = ""
        await world.wait(2)
    assert world.alerts == alerts


@virtual
async def test_an_alert_does_not_wait_for_retries_that_will_not_be_made():
    """An interrupted run gets no retry, because it may have succeeded."""
    retry = {"maximumRetries": 2, "initialDelay": 10, "maximumDelay": 10, "backoffMultiplier": 1}
    async with World(election=None, state="local", onFailure={"retry": retry}).warmed_up("a") as world:
        await world.wait_until(120.5)
        world.nodes[0].kill()
        await world.start("a")
        await world.wait_until(170)
    assert world.alerts == [("failing", 1)]


@virtual
async def test_a_job_that_is_renamed_while_it_runs_still_sends_its_alert():
    async with World().warmed_up("a") as world:
        world.failing_nodes = "a"
        await world.wait_until(120.5)
        await world.nodes[0].reload(world.jobs[0] | {"name": "renamed"})
        await world.wait_until(130)
        assert [(message.record.key.job, message.alert.kind) for message in world.messages] == [("sync", "failing")]


@virtual
async def test_an_interrupted_run_that_two_nodes_report_at_once_is_one_failure():
    """The new leader reports from the claim log, as it cannot read the history. The former leader reports too."""
    writers = set()

    class RacingNode(AlertingNode):
        async def reach_election(self, point, operation):
            await Node.reach_election(self, point, operation)

        async def reach_state(self, operation, *arguments):
            await super().reach_state(operation, *arguments)
            name = str(arguments[0]) if arguments else ""
            if operation == "put" and name.startswith("alerts/"):
                writers.add(self.name)
            if len(writers) < 2 and is_racing:
                if self.name != first.name and (operation, name) == ("read", "runs/sync"):
                    raise RecordsUnreadable("the history is unreadable", ())
                if operation in ("put", "append") and name.startswith(("alerts/", "runs/")) and self.name != first.name:
                    await until(lambda: len(writers) == 2, within=5)

    world, is_racing = World(schedule="2,4 8 * * *", onFailure=REPORT), False
    world.node_class, world.lasts = RacingNode, math.inf
    async with world.warmed_up():
        await world.wait_until(125)
        (process,) = world.processes.values()
        first, is_racing, world.lasts = process.machine, True, 1.0
        first.election_down, process.exit_code = True, 1
        await until(lambda: writers, within=100, every=0.1)
        process.end()
        await world.wait_until(250)
    assert sorted(message.host for message in world.messages if not message.alert) == ["a", "b"]
    assert writers == {"a", "b"}
    assert world.alerts == [("failing", 1), ("recovered", 1)]


@pytest.mark.slow
@virtual
async def test_the_heartbeat_follows_the_leader_and_stops_without_one(caplog):
    async def count_pings():
        await world.wait(0.7)
        world.requests.clear()
        await world.wait(2)
        return len(world.requests)

    async with World().warmed_up("abc") as world:
        assert await count_pings() == 2
        world.kill_leader()
        assert await count_pings() == 2
        world.receiver_down = True
        await world.wait(3)
        world.lease_down = True
        assert await count_pings() == 0
    assert caplog.text.count("heartbeat: the ping failed: HTTP 500") == 1
    assert "sesame" not in caplog.text


@pytest.mark.parametrize(("outage", "delay"), [(8, 30), (200, 30), (290, 70), (400, 30)])
@virtual
async def test_an_alert_arrives_once_and_soon_after_an_outage_of_its_receiver(outage, delay):
    async with World(schedule="2 8 * * *").warmed_up("a") as world:
        world.failing_nodes, world.receiver_down = "a", True
        await world.wait_until(120 + outage)
        world.receiver_down = False
        await anyio.sleep(delay)
        assert world.alerts == [("failing", 1)]
        await world.wait(20)
        assert world.alerts == [("failing", 1)]


@virtual
async def test_a_former_leader_does_not_repeat_the_alert_that_its_successor_sends():
    async with World(schedule="2 8 * * *").warmed_up() as world:
        world.failing_nodes, world.receiver_down = "ab", True
        await world.wait_until(130)
        await world.nodes[0].do(Drain())
        await world.wait_until(800)
        world.receiver_down = False
        await world.wait(30)
        assert world.alerts == [("failing", 1)]
