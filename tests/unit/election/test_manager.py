"""Tests how the cluster manager starts, rebuilds and stops elections and reports transitions."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import cast

import anyio
import anyio.lowlevel
import pytest
from msgspec import structs

from cronstable.cluster import ClusterManager
from cronstable.config import ClusterConfig, Config
from cronstable.config.loaded import LoadedConfig
from cronstable.model.cluster_view import ClusterView
from cronstable.model.events import Event, LeaderChanged, QuorumChanged
from cronstable.model.job import Json
from cronstable.plugin.contract.election import Election, ElectionContext
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.system import Started
from cronstable.plugin.descriptors import ElectionBackend
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual

LOG = logging.getLogger("test")
CONFIG = ClusterConfig(
    backend=ElectionBackend(name="fake", factory="nowhere:make"),
    node_name="node-a",
    connect_timeout=10.0,
    elect_leader=True,
    distribution="single-leader",
    settings={"ttl": 15},
    section={},
)


class FakeElection:
    """An election whose view a test sets; it announces changes and notes how it was stopped."""

    def __init__(self, *, fails: Exception | None = None, leader: bool = False) -> None:
        self.fails = fails
        self.answer = ClusterView("fake", "node-a", "v1:0", quorate=True, is_leader=leader)
        self.released = False
        self.crash = anyio.Event()
        self._changed = anyio.Event()

    def view(self) -> ClusterView:
        return self.answer

    def become(self, *, leader: bool, quorate: bool = True) -> None:
        self.answer = replace(self.answer, is_leader=leader, quorate=quorate)
        self._changed.set()

    async def wait_change(self) -> None:
        await self._changed.wait()
        self._changed = anyio.Event()

    async def run(self, host: Host, *, task_status: Started) -> None:
        if self.fails is not None:
            raise self.fails
        task_status.started()
        try:
            await self.crash.wait()
            raise RuntimeError("crashed")
        finally:
            self.released = True


class Harness:
    def __init__(self, **source) -> None:
        self.clock = VirtualClock.of_loop()
        self.bus = EventBus(LOG)
        self.created: list[FakeElection] = []
        self.contexts: list[ElectionContext] = []
        self.queue: list[FakeElection] = []
        self.seen: list[Event] = []
        self.current = LoadedConfig(Config((), None, {}, {}, None, "v1:0"), "host")
        self.manager = ClusterManager(
            **(source or {"current": self.current}),
            make=self._make,
            host=cast(Host, None),
            bus=self.bus,
            clock=self.clock,
            log=LOG,
        )

    def _make(self, config: ClusterConfig, context: ElectionContext, host: Host) -> Election:
        election = self.queue.pop(0)
        self.created.append(election)
        self.contexts.append(context)
        return election

    async def listen(self) -> None:
        async for event in self.bus.subscribe(LeaderChanged, QuorumChanged):
            self.seen.append(event)

    def logged(self) -> list[str]:
        out = []
        for event in self.seen:
            if isinstance(event, LeaderChanged):
                out.append("leader" if event.is_leader else "follower")
            elif isinstance(event, QuorumChanged):
                out.append("quorate" if event.quorate else "no quorum")
        return out


def scenario(body: Callable[[Harness], Awaitable[None]], **source) -> Harness:
    async def run() -> Harness:
        harness = Harness(**source)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(harness.listen)
            await anyio.lowlevel.checkpoint()
            harness.manager.bind(tasks)
            await body(harness)
            await anyio.sleep(1)
            tasks.cancel_scope.cancel()
        return harness

    return run_virtual(run)


@pytest.mark.parametrize(("source", "expected"), [({}, "v1:0"), ({"job_set_id": lambda: "v1:own"}, "v1:own")])
def test_the_manager_is_built_from_a_configuration_or_from_a_job_set_id(source, expected):
    async def body(harness):
        manager, harness.queue = harness.manager, [FakeElection(leader=True)]
        assert (manager.wanted, manager.configured) == (None, False)
        await manager.reconcile(CONFIG)
        assert (manager.wanted, manager.elects, manager.view().is_leader) == (CONFIG, True, True)
        assert harness.contexts[0].job_set_id() == expected
        await manager.reconcile(None)
        assert (manager.wanted, manager.view()) == (None, None)

    scenario(body, **source)


def test_a_manager_needs_a_source_of_the_job_set_id():
    with pytest.raises(TypeError, match="current or job_set_id"):
        ClusterManager(make=None, host=None, bus=None, clock=None, log=LOG)


def test_a_failed_backend_start_closes_the_gate_and_reports_the_reason() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [FakeElection(fails=RuntimeError("locks are fiction"))]
        await harness.manager.reconcile(CONFIG)

    manager = scenario(body).manager
    assert manager.elects
    assert manager.view() is None
    assert manager.error == "RuntimeError: locks are fiction"


def test_a_start_that_failed_is_tried_again_at_the_next_pass() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [FakeElection(fails=RuntimeError("not mounted yet")), FakeElection(leader=True)]
        await harness.manager.reconcile(CONFIG)
        await harness.manager.reconcile(CONFIG)
        view = harness.manager.view()
        assert view is not None
        assert view.is_leader
        assert harness.manager.error is None

    assert scenario(body).logged() == ["quorate", "leader"]


def test_an_unchanged_section_keeps_the_election() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [FakeElection()]
        await harness.manager.reconcile(CONFIG)
        await harness.manager.reconcile(structs.replace(CONFIG))

    assert len(scenario(body).created) == 1


class AdjustableElection(FakeElection):
    """An election that accepts changes to the keys of services."""

    def __init__(self) -> None:
        super().__init__(leader=True)
        self.received: list[Mapping[str, Json]] = []

    def adjust(self, beside: Mapping[str, Json]) -> None:
        self.received.append(beside)


@pytest.mark.parametrize("make", [AdjustableElection, FakeElection])
def test_editing_service_keys_adjusts_the_election_without_a_rebuild(make: type[FakeElection]) -> None:
    edited = structs.replace(CONFIG, service_sections={"observability": {"shareNodeStats": True}})

    async def body(harness: Harness) -> None:
        harness.queue += [make()]
        await harness.manager.reconcile(CONFIG)
        assert harness.manager.keeps(edited)
        await harness.manager.reconcile(edited)
        await harness.manager.reconcile(edited)
        assert not harness.manager.keeps(structs.replace(edited, settings={"ttl": 20}))
        assert not harness.manager.keeps(None)
        (election,) = harness.created
        assert not election.released
        if isinstance(election, AdjustableElection):
            assert election.received == [edited.service_sections]

    scenario(body)


class FastStopElection(FakeElection):
    """An election whose shutdown blocks until ``hurry`` is called."""

    def __init__(self, error: Exception | None = None) -> None:
        super().__init__(leader=True)
        self.hurried = anyio.Event()
        self.error = error

    def hurry(self) -> None:
        self.hurried.set()
        if self.error is not None:
            raise self.error

    async def run(self, host: Host, *, task_status: Started) -> None:
        try:
            await super().run(host, task_status=task_status)
        finally:
            with anyio.CancelScope(shield=True):
                await self.hurried.wait()


@pytest.mark.parametrize("error", [None, RuntimeError("a plugin's bug")])
@pytest.mark.parametrize("first", ["stop", "hurry"])
def test_a_stopping_election_can_be_hurried(first: str, error: Exception | None) -> None:
    async def body(harness: Harness) -> None:
        election = FastStopElection(error)
        harness.queue += [election]
        await harness.manager.reconcile(CONFIG)
        started_at = harness.clock.now().boot
        async with anyio.create_task_group() as tasks:
            if first == "stop":
                tasks.start_soon(harness.manager.stop, "the daemon is stopping")
                await harness.clock.sleep(1)
            harness.manager.hurry()
            if first == "hurry":
                tasks.start_soon(harness.manager.stop, "the daemon is stopping")
        assert harness.clock.now().boot - started_at <= 1
        assert election.hurried.is_set()

    scenario(body)


def test_an_election_stuck_in_its_first_round_can_be_hurried() -> None:
    class Slow(FastStopElection):
        async def run(self, host: Host, *, task_status: Started) -> None:
            with anyio.CancelScope(shield=True):
                await self.hurried.wait()

    async def body(harness: Harness) -> None:
        election = Slow()
        harness.queue += [election]
        started_at = harness.clock.now().boot
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(harness.manager.reconcile, CONFIG)
            await harness.clock.sleep(0.5)
            tasks.cancel_scope.cancel()
            harness.manager.hurry()
        assert harness.clock.now().boot - started_at <= 1

    scenario(body)


def test_an_election_without_hurry_is_awaited() -> None:
    async def body(harness: Harness) -> None:
        harness.queue += [FakeElection(leader=True)]
        await harness.manager.reconcile(CONFIG)
        harness.manager.hurry()
        await harness.manager.stop("the daemon is stopping")
        assert harness.created[0].released

    scenario(body)


def test_a_changed_section_releases_first_and_counts_the_transitions() -> None:
    async def body(harness: Harness) -> None:
        old, new = FakeElection(leader=True), FakeElection()
        harness.queue = [old, new]
        await harness.manager.reconcile(CONFIG)
        await harness.manager.reconcile(structs.replace(CONFIG, settings={"ttl": 5}))
        assert old.released

    harness = scenario(body)
    assert harness.logged() == ["quorate", "leader", "no quorum", "follower", "quorate"]
    assert (harness.manager.leader_transitions, harness.manager.quorum_transitions) == (2, 3)


class PreflightElection(FakeElection):
    """An election whose certificate check lasts ``takes`` seconds and can fail."""

    def __init__(self, *, refuses: Exception | None = None, takes: float = 0.0) -> None:
        super().__init__()
        self.refuses = refuses
        self.takes = takes

    async def rehearse(self) -> None:
        await anyio.sleep(self.takes)
        if self.refuses is not None:
            raise self.refuses


@pytest.mark.parametrize(
    ("new", "why"),
    [
        (PreflightElection(refuses=OSError("node.pem does not load")), "node.pem does not load"),
        (PreflightElection(refuses=ZeroDivisionError()), "ZeroDivisionError"),
        (PreflightElection(takes=1e9), "TimeoutError"),
    ],
    ids=["refuses", "a bug", "hangs"],
)
def test_the_old_election_stays_until_new_certificates_load(
    new: PreflightElection, why: str, caplog: pytest.LogCaptureFixture
) -> None:
    edited = structs.replace(CONFIG, node_name="node-b", elect_leader=False)
    asked: list[str] = []

    async def before_stop() -> None:
        asked.append("before the stop")

    async def body(harness: Harness) -> None:
        old, good = FakeElection(leader=True), PreflightElection()
        harness.queue = [old, new, new, good]
        manager = harness.manager
        await manager.reconcile(CONFIG)
        for _ in range(2):
            await manager.reconcile(edited, before_stop)
            view = manager.view()
            assert view is not None
            assert view.is_leader
            assert (old.released, manager.elects, harness.current.cluster, manager.error) == (False, True, CONFIG, None)
            assert why in (manager.postponed or "")
        assert asked == []
        await manager.reconcile(edited, before_stop)
        assert (old.released, manager.elects, harness.current.cluster, manager.postponed) == (True, False, edited, None)

    harness = scenario(body)
    assert asked == ["before the stop"]
    assert len(harness.created) == 4
    assert sum(why in record.message for record in caplog.records) == 1, "once, not each minute"


def test_a_reverted_edit_is_not_retried() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [FakeElection(), PreflightElection(refuses=OSError("does not load"))]
        await harness.manager.reconcile(CONFIG)
        await harness.manager.reconcile(structs.replace(CONFIG, node_name="node-b"))
        await harness.manager.reconcile(CONFIG)
        assert harness.manager.postponed is None

    scenario(body)


def test_a_removed_or_unbuildable_section_ends_the_election_without_rehearsal() -> None:
    class FailingFactory(Harness):
        def _make(self, config: ClusterConfig, context: ElectionContext, host: Host) -> Election:
            if not self.queue:
                raise ValueError("no such mount")
            return super()._make(config, context, host)

    async def run() -> None:
        harness = FailingFactory()
        async with anyio.create_task_group() as tasks:
            harness.manager.bind(tasks)
            for edited in (None, structs.replace(CONFIG, node_name="node-b")):
                old = PreflightElection(refuses=OSError("does not load"))
                harness.queue = [old]
                await harness.manager.reconcile(CONFIG)
                await harness.manager.reconcile(edited)
                assert old.released
                assert harness.current.cluster == edited
            assert harness.manager.error == "ValueError: no such mount"
            tasks.cancel_scope.cancel()

    run_virtual(run)


def test_a_backend_remembers_what_it_noted_before_a_reload() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [FakeElection(), FakeElection()]
        await harness.manager.reconcile(CONFIG)
        harness.contexts[0].memory["store"] = "abc"
        await harness.manager.reconcile(structs.replace(CONFIG, settings={"ttl": 5}))
        assert harness.contexts[1].memory == {"store": "abc"}

    scenario(body)


def test_a_change_of_the_view_is_an_event_at_once() -> None:
    async def body(harness: Harness) -> None:
        election = FakeElection()
        harness.queue = [election]
        await harness.manager.reconcile(CONFIG)
        election.become(leader=True)
        await anyio.sleep(0.01)
        assert harness.logged()[-1] == "leader"
        election.become(leader=False, quorate=False)
        await anyio.sleep(0.01)

    assert scenario(body).logged() == ["quorate", "leader", "no quorum", "follower"]


def test_an_uncertain_view_is_not_a_loss_of_leadership() -> None:
    async def body(harness: Harness) -> None:
        election = FakeElection(leader=True)
        harness.queue = [election]
        await harness.manager.reconcile(CONFIG)
        election.answer = replace(election.answer, stale=True)
        election.become(leader=False, quorate=False)
        await anyio.sleep(2)
        election.answer = replace(election.answer, stale=False)
        election.become(leader=True)
        await anyio.sleep(2)

    assert scenario(body).logged() == ["quorate", "leader"]


def test_an_unannounced_change_without_a_lease_is_noticed_within_seconds() -> None:
    async def body(harness: Harness) -> None:
        election = FakeElection()
        harness.queue = [election]
        await harness.manager.reconcile(CONFIG)
        election.answer = replace(election.answer, is_leader=True)
        await anyio.sleep(6)

    assert scenario(body).logged()[:2] == ["quorate", "leader"]


def test_a_refresh_ends_after_the_connect_timeout_and_never_raises() -> None:
    class Refreshing(FakeElection):
        async def refresh(self) -> None:
            await anyio.sleep_forever()

    class Failing(FakeElection):
        async def refresh(self) -> None:
            raise RuntimeError("broken plugin")

    async def body(harness: Harness) -> None:
        for election in (Refreshing(), Failing(), FakeElection()):
            harness.queue = [election]
            await harness.manager.reconcile(CONFIG)
            with anyio.fail_after(CONFIG.connect_timeout + 1):
                await harness.manager.refresh()
            await harness.manager.reconcile(None)
        await harness.manager.refresh()

    assert scenario(body).manager.view() is None


def test_an_election_that_crashes_closes_the_gate_and_is_rebuilt() -> None:
    async def body(harness: Harness) -> None:
        first, second = FakeElection(leader=True), FakeElection()
        harness.queue = [first, second]
        await harness.manager.reconcile(CONFIG)
        first.crash.set()
        await anyio.sleep(0.5)
        assert harness.manager.view() is None
        assert harness.manager.error is not None
        await harness.manager.reconcile(CONFIG)
        assert harness.manager.view() is not None

    assert scenario(body).logged() == ["quorate", "leader", "no quorum", "follower", "quorate"]


class BrokenElection(FakeElection):
    """An election that raises exceptions on demand."""

    broken = False

    def view(self) -> ClusterView:
        if self.broken:
            raise KeyError("peers")
        return super().view()

    async def wait_change(self) -> None:
        if self.broken:
            raise KeyError("peers")
        await super().wait_change()


def test_a_view_exception_ends_leadership_but_not_the_daemon(caplog: pytest.LogCaptureFixture) -> None:
    async def body(harness: Harness) -> None:
        election = BrokenElection(leader=True)
        harness.queue = [election]
        await harness.manager.reconcile(CONFIG)
        election.broken = True
        await anyio.sleep(1)
        assert harness.logged()[-1] == "follower"
        election.broken = False
        await anyio.sleep(1)
        await harness.manager.reconcile(None)
        assert election.released

    assert scenario(body).logged() == ["quorate", "leader", "no quorum", "follower"] * 2
    assert caplog.text.count("view() failed") == 1
    assert caplog.text.count("wait_change() failed") == 1


def test_a_stop_gets_through_to_an_election_whose_view_fails() -> None:
    async def body(harness: Harness) -> None:
        election = BrokenElection(leader=True)
        harness.queue = [election]
        await harness.manager.reconcile(CONFIG)
        election.broken = True
        await harness.manager.reconcile(None)
        assert election.released

    assert scenario(body).logged() == ["quorate", "leader", "no quorum", "follower"]


class AlwaysChangingElection(FakeElection):
    """An election that announces changes continuously."""

    async def wait_change(self) -> None:
        return


def test_an_election_that_announces_changes_without_end_lets_the_others_run() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [AlwaysChangingElection(leader=True)]
        await harness.manager.reconcile(CONFIG)
        await anyio.lowlevel.checkpoint()
        await harness.manager.reconcile(None)

    assert scenario(body).logged() == ["quorate", "leader", "no quorum", "follower"]


def test_removing_the_section_stops_electing() -> None:
    async def body(harness: Harness) -> None:
        harness.queue = [FakeElection(leader=True)]
        await harness.manager.reconcile(CONFIG)
        await harness.manager.reconcile(None)

    harness = scenario(body)
    assert not harness.manager.elects
    assert harness.manager.view() is None
    assert harness.created[0].released


def test_an_election_without_a_lease_logs_its_transitions(caplog: pytest.LogCaptureFixture) -> None:
    async def body(harness: Harness) -> None:
        harness.queue.append(election := FakeElection(leader=True))
        await harness.manager.reconcile(CONFIG)
        for healthy in (False, True):
            election.become(leader=healthy, quorate=healthy)
            await harness.clock.sleep(1)
        await harness.manager.stop("the daemon is stopping")

    with caplog.at_level(logging.INFO, LOG.name):
        scenario(body)
    gained = ["INFO cluster: quorum reached (fake)", "INFO cluster: this node is the leader (fake)"]
    assert [f"{record.levelname} {record.message}" for record in caplog.records] == [
        *gained,
        "WARNING cluster: quorum lost (fake): Leader jobs stop here",
        "WARNING cluster: leadership lost: no quorum",
        *gained,
        "INFO cluster: leadership lost: stopping",
    ]
