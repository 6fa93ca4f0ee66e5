"""The whole backend on virtual time over the model: start, handover, faults, the view."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import anyio
import pytest
import trustme
from cronstable_etcd.backend import compute_timing, make
from cronstable_etcd.settings import parse

from cronstable.api import Election, HttpResponse, Observable, PluginError, RebootLedger
from cronstable.testing.clock import VirtualClock, always, run_virtual, until
from cronstable.testing.host import FakeHost

Answering = Callable[..., HttpResponse]
LEADER = b"cronstable/leader"


class RunningElection:
    """A running election."""

    def __init__(self, node: Any, etcd: Any, name: str, **settings: Any) -> None:
        self.line = node(etcd, name).line
        self.clock = VirtualClock.of_loop()
        self.host = FakeHost(self.clock, name, http=self.line)
        self.settings = parse({"endpoints": ["http://member-1:2379"], "ttl": 15, **settings})
        self.election = make(self.host.context("etcd", self.settings), self.host)
        self.scope = anyio.CancelScope()

    @property
    def leads(self) -> bool:
        return self.election.view().is_leader

    @property
    def quorate(self) -> bool:
        return self.election.view().quorate

    async def run(self, *, task_status: Any) -> None:
        with self.scope:
            await self.election.run(self.host, task_status=task_status)


@pytest.fixture
def elections(node: Any) -> Callable[..., Any]:
    """Start one election per name, in order, and stop them all on exit."""

    @asynccontextmanager
    async def start(etcd: Any, *names: str, **settings: Any) -> AsyncIterator[list[RunningElection]]:
        nodes = [RunningElection(node, etcd, name, **settings) for name in names]
        async with anyio.create_task_group() as tasks:
            for one in nodes:
                await tasks.start(one.run)
            yield nodes
            for one in nodes:
                one.scope.cancel()

    return start


def run_in_virtual_time(function: Callable[[], Awaitable[None]]) -> None:
    run_virtual(function)


def test_the_first_node_leads_once_it_is_ready_and_the_second_follows(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (a, b):
            assert a.leads
            assert (b.leads, b.quorate, b.election.view().leader) == (False, True, "a")

    run_in_virtual_time(scenario)


def test_startup_log_names_endpoints_and_identity(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a") as (a,):
            (line,) = a.host.logged("election ready")
            assert line.startswith("cluster: etcd election ready at http://member-1:2379 (election=cronstable/leader, ")
            assert line.endswith("ttl=15)")

    run_in_virtual_time(scenario)


def test_the_lease_view_has_lease_and_expiry_only_while_this_node_holds_it(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a", "b") as (a, b):
            own, theirs = a.election.view().lease, b.election.view().lease
            assert own.fields == (("electionName", "cronstable/leader"), ("leaseId", str(etcd.keys[LEADER].lease)))
            assert (own.identity, own.holder, own.fence) == ("a", "a", a.election.grant.fence)
            assert theirs.fence == own.fence
            assert own.expiry == a.host.clock.now().wall + 15
            assert theirs.fields == (("electionName", "cronstable/leader"), ("leaseId", None))
            assert (theirs.identity, theirs.holder, theirs.expiry) == ("b", "a", None)
            a.line.cut = "refused"
            await a.host.clock.sleep(15)
            assert a.election.view().lease.expiry is None

    run_in_virtual_time(scenario)


def test_a_graceful_stop_hands_over_at_once_through_the_watch(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b", "c") as (a, b, c):
            # Wait until the followers are inside a watch.
            for phase in (0.0, 1.3, 2.9, 4.1):
                await a.host.clock.sleep(phase)
            a.scope.cancel()
            await until(lambda: b.leads or c.leads, within=0.05, what="the takeover after a release")

    run_in_virtual_time(scenario)


def test_release_is_retried_until_a_hung_etcd_answers(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (a, b):
            asked = len(a.line.calls)
            a.line.cut = "silent"
            a.scope.cancel()
            await a.host.clock.sleep(3)
            assert len(a.line.calls) - asked <= 2 * 3 + 1
            assert not b.leads
            a.line.cut = None
            await until(lambda: b.leads, within=3, what="the takeover after a release")

    run_in_virtual_time(scenario)


@pytest.mark.parametrize("cut", ["silent", "refused"])
@pytest.mark.parametrize("ttl", [15, 60, 300])
def test_stop_takes_at_most_five_seconds_while_etcd_is_down(model: Any, elections: Any, ttl: int, cut: str) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", ttl=ttl) as (a,):
            a.line.cut = cut
            started_at = a.clock.now().boot
        assert a.clock.now().boot - started_at <= 5
        assert a.host.logged("was not released and runs out by itself")

    run_in_virtual_time(scenario)


@pytest.mark.parametrize("cut", ["silent", "refused"])
def test_fast_stop_does_not_wait_for_etcd(model: Any, elections: Any, cut: str) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", ttl=60) as (a,):
            a.line.cut = cut
            started_at = a.clock.now().boot
            a.election.hurry()
        assert a.clock.now().boot - started_at <= 1
        assert a.host.logged("was not released and runs out by itself")

    run_in_virtual_time(scenario)


def test_a_dead_leader_is_replaced_within_ttl_and_two_seconds(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (a, b):
            a.line.cut = "silent"
            await until(lambda: not a.leads, within=14.01, what="standing down")
            assert not b.leads
            await until(lambda: b.leads, within=3.1, what="the takeover")

    run_in_virtual_time(scenario)


@pytest.mark.slow
def test_partitions_never_produce_two_leaders(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b", ttl=3) as nodes:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(hiccups, nodes)
                await always(lambda: sum(n.leads for n in nodes) <= 1, during=300, every=0.05)
                tasks.cancel_scope.cancel()
            for one in nodes:
                one.line.cut = None
            await until(lambda: sum(n.leads for n in nodes) == 1, within=3 + 2, what="one leader when all is well")

    async def hiccups(nodes: list[RunningElection]) -> None:
        while True:
            for number, one in enumerate(nodes):
                one.line.cut = ("silent", "refused")[number % 2]
                await one.host.clock.sleep(5)
                one.line.cut = None
                await one.host.clock.sleep(7)

    run_in_virtual_time(scenario)


def test_lease_that_expired_during_a_partition_is_reacquired_as_a_new_term(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a") as (a,):
            first = etcd.keys[LEADER].lease
            a.line.cut = "silent"
            await a.host.clock.sleep(20)
            assert not a.leads
            assert not a.quorate
            etcd.expire()
            a.line.cut = None
            await until(lambda: a.leads, within=5, what="leading again")
            assert etcd.keys[LEADER].lease != first

    run_in_virtual_time(scenario)


def test_short_outage_keeps_the_leader(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (a, b):
            for _ in range(4):
                a.line.cut = b.line.cut = "refused"
                await always(lambda: a.leads and not b.leads, during=3)
                a.line.cut = b.line.cut = None
                await always(lambda: a.leads and not b.leads, during=17)
            assert not a.host.logged("leadership lost")

    run_in_virtual_time(scenario)


def test_lost_keepalive_answer_keeps_the_term(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (a, b):
            lost: list[float] = []

            def lose(url: str, path: str, body: Any) -> None:
                if path.endswith("keepalive") and len(lost) % 3:
                    lost.append(0)
                    raise TimeoutError("lost")
                if path.endswith("keepalive"):
                    lost.append(1)

            a.line.after = lose
            await always(lambda: a.leads and not b.leads, during=120)
            assert lost.count(0) > 10

    run_in_virtual_time(scenario)


@pytest.mark.parametrize("error", [OSError("refused"), ConnectionResetError("hung up"), TimeoutError("silent")])
def test_a_dead_etcd_is_asked_twice_a_second_at_most(model: Any, elections: Any, error: OSError) -> None:
    def fail(url: str, path: str, body: Any) -> None:
        raise error

    async def scenario() -> None:
        async with elections(model(), "a", "b") as nodes:
            for one in nodes:
                one.line.before = fail
                one.line.calls.clear()
            await nodes[0].host.clock.sleep(60)
            for one in nodes:
                assert 10 < len(one.line.calls) <= 120

    run_in_virtual_time(scenario)


def test_idle_follower_sends_few_requests(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (_, b):
            await b.host.clock.sleep(30)
            b.line.calls.clear()
            await b.host.clock.sleep(60)
            # Two reads per watch of ttl / 3, and one read of the marks per minute.
            assert len(b.line.calls) <= 2 * 12 + 3

    run_in_virtual_time(scenario)


def test_acquire_answered_after_the_ttl_does_not_grant_leadership(model: Any, node: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        a = RunningElection(node, etcd, "a")

        async def stall(url: str, path: str, body: Any) -> None:
            if path.endswith("txn") and LEADER in etcd.keys:
                a.line.after = lambda url, path, body: None
                a.clock.advance(20)

        a.line.after = stall
        async with anyio.create_task_group() as tasks:
            await tasks.start(a.run)
            assert not a.leads
            await until(lambda: a.leads, within=20, what="a term of its own time")
            a.scope.cancel()

    run_in_virtual_time(scenario)


def test_a_key_deleted_by_hand_elects_one_leader_again_and_never_two(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a", "b") as (a, b):
            etcd.revision += 1
            etcd.remove(LEADER, etcd.revision)
            etcd.wake()
            await always(lambda: a.leads + b.leads <= 1, during=5.5, every=0.01)
            assert a.leads
            await until(lambda: LEADER in etcd.keys, within=5)
            assert not [text for level, text in a.host.log_lines if level == "ERROR"]

    run_in_virtual_time(scenario)


def test_a_value_put_by_hand_stops_the_leader_and_is_gone_after_a_ttl(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a", "b") as (a, b):
            etcd.revision += 1
            stored = etcd.keys[LEADER]
            stored.value, stored.lease, stored.mod = b"x", 0, etcd.revision
            await until(lambda: not a.leads, within=5.1, what="standing down")
            await always(lambda: not a.leads and not b.leads, during=9)
            await until(lambda: a.leads or b.leads, within=15 + 5 + 2, what="a leader again")
            assert etcd.keys[LEADER].value in (b"a", b"b")

    run_in_virtual_time(scenario)


def test_too_short_granted_ttl_suspends_leadership(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a") as (a,):
            etcd.longest = 2
            await until(lambda: not a.leads, within=6, what="standing down")
            await always(lambda: not a.leads, during=60)
            assert len(a.host.logged("below 3 s: not leading")) == 1
            etcd.longest = 1 << 40
            await until(lambda: a.leads, within=15, what="leading again")

    run_in_virtual_time(scenario)


def test_reboot_marks_are_unknown_until_the_new_leader_reads_them(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        async with elections(model(), "a", "b") as (a, b):
            assert await a.election.mark_reboot_ran("once")
            assert a.election.reboot_ran("once") is True
            a.scope.cancel()
            seen: list[bool | None] = []

            def led() -> bool:
                if b.leads:
                    seen.append(b.election.reboot_ran("once"))
                return bool(seen) and seen[-1] is True

            await until(led, within=5, every=0.001, what="knowing that it ran")
            assert False not in seen
            assert not await b.election.mark_reboot_ran("once")

    run_in_virtual_time(scenario)


def test_nodes_with_the_same_name_elect_one_leader(model: Any, node: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        twins = [RunningElection(node, etcd, "same"), RunningElection(node, etcd, "same")]
        twins[1].host.ids = type(twins[1].host.ids)("another process")
        twins[1].election = make(twins[1].host.context("etcd", twins[1].settings), twins[1].host)
        async with anyio.create_task_group() as tasks:
            for one in twins:
                await tasks.start(one.run)
            await always(lambda: twins[0].leads and not twins[1].leads, during=60)
            twins[0].scope.cancel()
            await until(lambda: twins[1].leads, within=1)
            twins[1].scope.cancel()

    run_in_virtual_time(scenario)


def test_a_lease_that_etcd_extends_at_its_own_elections_only_delays_the_successor(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a", "b") as (a, b):
            a.line.cut = "silent"
            for _ in range(2):
                await a.host.clock.sleep(12)
                etcd.leases = {lease: (ttl, etcd.now + ttl) for lease, (ttl, _) in etcd.leases.items()}
            assert not a.leads
            assert not b.leads
            await until(lambda: b.leads, within=15 + 2, what="the takeover")

    run_in_virtual_time(scenario)


def test_certificates_that_do_not_load_refuse_the_start_with_the_name_of_the_file(
    model: Any, node: Any, tmp_path: Path
) -> None:
    async def scenario() -> None:
        path = tmp_path / "absent.pem"
        a = RunningElection(node, model(), "a", endpoints=["https://member-1:2379"], tls={"ca": str(path)})
        with pytest.raises(PluginError, match=r"absent\.pem cannot be read"), anyio.fail_after(60):
            await a.election.run(a.host, task_status=anyio.TASK_STATUS_IGNORED)
        with pytest.raises(PluginError, match=r"absent\.pem cannot be read"):
            await a.election.rehearse()
        assert a.line.calls == []

    run_in_virtual_time(scenario)


def test_rotated_certificates_are_used_within_a_minute(model: Any, elections: Any, tmp_path: Path) -> None:
    path = tmp_path / "ca.pem"
    trustme.CA().cert_pem.write_to_path(str(path))

    async def scenario() -> None:
        def refuse_first(url: str, path: str, body: Any) -> None:
            if "member-1" in url:
                raise OSError("refused")

        settings = {"endpoints": ["https://member-1:2379", "http://member-2:2379"], "tls": {"ca": str(path)}}
        async with elections(model(), "a", **settings) as (a,):
            before = a.line.tls
            assert before is not None
            path.unlink()
            trustme.CA().cert_pem.write_to_path(str(path))
            os.utime(path, (1, 1))
            await always(lambda: a.leads, during=60)
            assert a.line.tls not in (None, before)
            a.line.before = refuse_first
            await always(lambda: a.leads, during=20)
            assert a.line.tls is None

    run_in_virtual_time(scenario)


def test_startup_waits_for_an_unavailable_etcd(model: Any, node: Any) -> None:
    async def scenario() -> None:
        a = RunningElection(node, model(), "a")
        a.line.cut = "refused"
        async with anyio.create_task_group() as tasks:
            await tasks.start(a.run)
            assert not a.quorate
            a.line.cut = None
            await until(lambda: a.leads, within=5)
            a.scope.cancel()

    run_in_virtual_time(scenario)


def test_election_implements_all_optional_protocols(model: Any, node: Any) -> None:
    async def scenario() -> None:
        election: Election = RunningElection(node, model(), "a").election
        assert isinstance(election, RebootLedger)
        assert isinstance(election, Observable)

    run_in_virtual_time(scenario)


def test_wrong_settings_type_is_rejected_without_showing_its_values() -> None:
    async def scenario() -> None:
        host = FakeHost(VirtualClock.of_loop(), "a")
        with pytest.raises(PluginError, match="was not parsed by this plugin: dict"):
            make(host.context("etcd", {"password": "hunter2"}), host)

    run_in_virtual_time(scenario)


@pytest.mark.parametrize(("ttl", "post"), [(15, 1.8), (9, 1.0), (5, 0.467), (3, 0.2), (600, 10.0)])
def test_a_request_gets_a_fifth_of_the_round(ttl: float, post: float) -> None:
    timing, budget = compute_timing(ttl, 10.0)
    assert budget == pytest.approx(post, abs=0.001)
    assert timing.renew_every + timing.op_timeout <= ttl - timing.margin + 1e-9
    assert timing.watch + timing.op_timeout < ttl


def test_every_node_shows_the_quota_warning_until_etcd_is_compacted(model: Any, elections: Any) -> None:
    async def scenario() -> None:
        etcd = model()
        async with elections(etcd, "a", "b") as nodes:
            for in_use, warns in [(1 << 20, False), (3 << 29, True), (3 << 29, True), (1 << 20, False)]:
                etcd.set_sizes(1, 3 << 29, in_use, 2 << 30)
                await nodes[0].clock.sleep(31)
                assert [one.election.view().store_warning is not None for one in nodes] == [warns, warns]
            assert [len(one.host.logged("75% of its quota")) for one in nodes] == [1, 1]
            assert nodes[0].leads

    run_in_virtual_time(scenario)
