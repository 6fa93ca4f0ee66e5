"""The election driver: ETags, invalid responses, rotation, pushes and restarts."""

from collections.abc import Callable
from typing import Any

import anyio
import pytest
from cronstable_gossip.wire import Caller, Reply

from cronstable.api import PeerStatus
from cronstable.testing.clock import always, until

Play = Callable[..., Any]


def get_status(c: Any, node: str, index: int) -> PeerStatus:
    found: PeerStatus = c.members[node].election.view().peers[index].status
    return found


async def wait_for_leader(c: Any) -> None:
    await until(lambda: c.leaders() == ["a"], within=4, what="a to lead")


@pytest.mark.parametrize(
    ("reply", "why"),
    [
        (Reply(304, '"x"', None), "304 to a request without an ETag"),
        (Reply(200, '"x"', b"{}"), "missing required field `node_name`"),
        (Reply(200, None, b"[" * 90_000), "not JSON"),
        (Reply(200, None, None), "not JSON"),
    ],
    ids=["unasked 304", "empty", "deep", "no body"],
)
def test_an_invalid_response_only_makes_its_peer_unreachable(cluster: Play, reply: Reply, why: str) -> None:
    class Hostile:
        def handle_poll(self, caller: Caller) -> Reply:
            return reply

        def handle_push(self, body: bytes) -> bool:
            return True

    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.stop("c")
        c.network.open["c"] = Hostile()
        c.members["a"].election._forget(1)
        await until(lambda: get_status(c, "a", 1) is PeerStatus.UNREACHABLE, within=3)
        await until(lambda: why in (c.members["a"].election.view().peers[1].last_error or ""), within=3)
        await wait_for_leader(c)

    assert cluster(scenario).double == []


def test_an_unexpected_exception_fails_one_peer_and_is_logged_once(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        a = c.members["a"]
        read = a.election._read

        def overlooked(index: int, reply: Reply) -> Any:
            if index == 1:
                raise TypeError("unhashable type: 'list'")
            return read(index, reply)

        a.election._read = overlooked
        await until(lambda: get_status(c, "a", 1) is PeerStatus.UNREACHABLE, within=3)
        await c.pause(5)
        assert a.election.view().peers[1].last_error == "its answer cannot be read: TypeError: unhashable type: 'list'"
        assert len(a.host.logged("the answer of c:1 cannot be read")) == 1
        assert len(a.host.logged("c:1 (c) is unreachable: its answer cannot be read")) == 1
        await wait_for_leader(c)

    assert cluster(scenario).double == []


def test_a_reset_connection_triggers_one_early_poll(cluster: Play) -> None:
    """The kernel of a process that is killed may take a connection and reset it before it refuses the next."""
    asked: list[float] = []

    class Resetting:
        def handle_poll(self, caller: Caller) -> Reply:
            if caller.instance_id == first[0]:
                asked.append(anyio.current_time())
            raise ConnectionResetError("reset")

        def handle_push(self, body: bytes) -> bool:
            return True

    first: list[str] = []

    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.pause(2)
        first.append(c.members["a"].election._node.me.instance_id)
        await c.stop("c")
        c.network.open["c"] = Resetting()
        await c.pause(4)
        await wait_for_leader(c)

    assert cluster(scenario).double == []
    once, again, later, *_ = asked
    assert again - once < 0.15, "a tenth of an interval"
    assert 0.8 < later - again < 1.1


def test_a_cached_report_is_compared_with_the_current_job_set(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.pause(3)
        c.network.asked.clear()
        c.members["a"].job_set_id = "v1:1"
        await c.members["a"].election.refresh()
        assert get_status(c, "a", 0) is PeerStatus.SYNCING
        assert ("a", "b", 304) in c.network.asked, "what b says did not change, what we are did"

    cluster(scenario)


def test_a_response_without_an_etag_is_not_cached(cluster: Play) -> None:
    class Tagless:
        def __init__(self, real: Any) -> None:
            self.real = real
            self.tags: list[str | None] = []

        def handle_poll(self, caller: Caller) -> Reply:
            self.tags.append(caller.etag)
            reply: Reply = self.real.handle_poll(Caller(None, caller.instance_id))
            return Reply(reply.status, None, reply.body)

        def handle_push(self, body: bytes) -> bool:
            return True

    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        tagless = c.network.open["c"] = Tagless(c.network.open["c"])
        await c.pause(6)
        assert tagless.tags[-2:] == [None, None]
        assert get_status(c, "a", 1) is PeerStatus.AGREED

    assert cluster(scenario).double == []


@pytest.mark.slow
def test_certificates_are_checked_once_a_minute(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.pause(185)
        assert c.members["a"].election._transport.rotations == 3

    assert cluster(scenario).double == []


@pytest.mark.parametrize("hangs_up", [True, False], ids=["hanging up", "silently"])
@pytest.mark.parametrize("name", ["a", "c"])
def test_a_restarted_election_waits_until_peers_know_its_new_instance(cluster: Play, name: str, hangs_up: bool) -> None:
    """Without a hang-up, the peers consider the old instance reachable for a while."""

    async def scenario(c: Any) -> None:
        c.network.hangs_up = hangs_up
        await wait_for_leader(c)
        await until(lambda: c.members[name].election.view().settled, within=60)
        await c.pause(40)
        before = c.members[name].election._node.me.instance_id
        await c.stop(name)
        await c.start(name, "abc")
        member = c.members[name]
        assert member.election._node.me.instance_id != before
        assert not member.election.view().settled
        assert not member.election.view().available, "not everybody at once, on a blank view"
        await always(
            lambda: not member.election.view().settled or member.election.view().available == (name == "a"), during=1
        )
        assert member.election.view().settled, "who calls is asked back at once"

    cluster(scenario, interval=30.0, timeout=10.0)


def test_an_unreachable_node_converges_only_after_a_whole_interval(
    cluster: Play,
) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.stop("c")
        await until(lambda: get_status(c, "a", 1) is PeerStatus.UNREACHABLE, within=60)
        c.network.errors = {("a", "c"), ("b", "c")}
        await c.start("c", "abc")
        member = c.members["c"]
        await always(lambda: not member.election.view().available, during=29.9)
        await until(lambda: member.election.view().settled, within=31)
        assert member.election.view().available, "never skip: it cannot know better"

    cluster(scenario, interval=30.0, timeout=10.0)


def test_an_unknown_caller_triggers_one_round_of_polls(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.pause(40)
        c.network.asked.clear()
        for _ in range(20):
            c.network.open["a"].handle_poll(Caller(None, "stranger"))
            await c.pause(1)
        assert [link[:2] for link in c.network.asked if link[0] == "a"][:2] == [("a", "b"), ("a", "c")]
        assert len([link for link in c.network.asked if link[0] == "a"]) <= 4, "and at their usual time"

    cluster(scenario, interval=30.0, timeout=10.0)


def test_a_malformed_push_is_refused_and_one_of_another_job_set_ignored(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await until(lambda: c.members["a"].election.view().settled, within=3)
        election = c.members["a"].election
        assert not election.handle_push(b"no")
        assert not election.handle_push(b'{"job_set_id": "", "names": ["x"]}')
        assert election.handle_push(b'{"job_set_id": "v1:9", "names": ["x"]}')
        assert election.reboot_ran("x") is False
        assert election.handle_push(b'{"job_set_id": "v1:0", "names": ["x", "", 7]}')
        assert election.reboot_ran("x") is True

    cluster(scenario)


def test_a_transport_that_cannot_open_is_a_failed_start(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await wait_for_leader(c)
        await c.stop("c")

        async def refuse(responder: object) -> None:
            raise OSError("cluster.listen 0.0.0.0:1: in use")

        from_now = c.members["c"].election._transport
        from_now.open = refuse
        with pytest.raises(OSError, match="in use"):
            await c.members["c"].election.run(c.members["c"].host, task_status=None)
        assert not c.members["c"].election.view().quorate

    cluster(scenario)


def test_a_lower_name_leads_although_it_cannot_poll_the_former_leader_any_more(cluster: Play) -> None:
    async def scenario(c: Any) -> None:
        await c.stop("a")
        await until(lambda: c.leaders() == ["b"], within=30)
        await c.start("a", "abc")
        await until(lambda: get_status(c, "a", 0) is PeerStatus.AGREED, within=3, every=0.001)
        c.network.silent.add(("a", "b"))
        await until(lambda: c.leaders() == ["a"], within=60, what="a to lead")

    assert cluster(scenario).double == []
