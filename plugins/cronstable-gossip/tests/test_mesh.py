"""``cluster.observability``: its settings, node stats and failed starts."""

import json
import time
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

import pytest
from cronstable_gossip.backend import GossipElection
from cronstable_gossip.load import NodeLoad
from cronstable_gossip.mesh import make
from cronstable_gossip.settings import Address, Settings, TlsFiles, check_cluster, check_mesh, parse_mesh
from cronstable_gossip.wire import Caller, Reply
from msgspec.structs import replace

from cronstable.api import ElectionContext, Severity
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.host import FakeHost

TLS = {"ca": "ca.pem", "cert": "n.pem", "key": "n.key"}
MESH: dict[str, Any] = {"listen": "0.0.0.0:8443", "tls": TLS, "peers": [{"host": "b:8443"}]}
FIGURES = MappingProxyType({"cpu_percent": 12.5, "cpu_count": 2.0, "proc_rss_bytes": 1024.0})


def summarize(found: Any) -> list[tuple[tuple[str | int, ...], str]]:
    return [(problem.path, problem.message) for problem in found if problem.severity is Severity.ERROR]


def test_a_lease_backend_requires_the_mesh_connection_keys() -> None:
    cluster: dict[str, Any] = {"backend": "etcd", "observability": {"shareNodeStats": True}}
    assert [message for _, message in summarize(check_mesh(cluster))] == [
        "`observability` needs `listen`",
        "`observability` needs `tls`",
        "`observability` needs `peers`",
    ]
    assert summarize(check_mesh({"backend": "etcd", "observability": MESH})) == []
    assert summarize(check_mesh({"backend": "etcd"})) == []


def test_mesh_addresses_and_paths_are_validated() -> None:
    bad: dict[str, Any] = {**MESH, "listen": "::1:8443", "tls": {**TLS, "key": " "}, "peers": [{"host": "b"}]}
    assert [path for path, _ in summarize(check_mesh({"observability": bad}))] == [
        ("cluster", "observability", "tls", "key"),
        ("cluster", "observability", "listen"),
        ("cluster", "observability", "peers", 0, "host"),
    ]
    assert parse_mesh(bad) is None


def test_the_gossip_backend_rejects_the_mesh_connection_keys() -> None:
    gossip: dict[str, Any] = {**MESH, "observability": {"shareNodeStats": True, "listen": "0.0.0.0:1", "interval": 5}}
    assert [path for path, _ in summarize(check_cluster(gossip))] == [
        ("cluster", "observability", "listen"),
        ("cluster", "observability", "interval"),
    ]
    assert parse_mesh({"shareNodeStats": True}) is None


def test_the_mesh_has_the_defaults_of_gossip() -> None:
    settings = parse_mesh(MESH)
    assert settings is not None
    assert (settings.exchange.interval, settings.exchange.drift_after, settings.connect_timeout) == (30.0, 3, 10.0)
    assert (settings.node_name, settings.share_node_stats) == (None, True)
    silent = parse_mesh({**MESH, "shareNodeStats": False, "nodeName": " a "})
    assert silent is not None
    assert (silent.node_name, silent.share_node_stats) == ("a", False)


class NullTransport:
    """A transport without peers."""

    responder: Any = None

    async def rehearse(self) -> None: ...

    async def open(self, responder: Any) -> None:
        self.responder = responder

    async def close(self) -> None: ...

    async def poll(
        self, index: int, etag: str | None, timeout: float, *, is_follower: bool = False, job_set_id: str | None = None
    ) -> Reply:
        raise OSError("nobody")

    async def push(self, index: int, body: bytes, timeout: float) -> None: ...

    async def fetch_decisions(self, index: int, job: str, limit: int, timeout: float) -> bytes:
        raise OSError("nobody")

    async def rotate(self) -> None: ...


class Ready:
    def started(self, value: None = None) -> None: ...


def answers(
    beside: Mapping[str, Any], play: Callable[[GossipElection, NullTransport, FakeHost], Any], read: Callable[[], Any]
) -> None:
    async def scenario() -> None:
        import anyio

        clock = VirtualClock.of_loop()
        host = FakeHost(clock, "a")
        context = ElectionContext(
            "gossip", "a", None, MappingProxyType({}), lambda: "v1:0", elect_leader=False, beside=beside
        )
        section = Settings(Address("0.0.0.0", 1), TlsFiles("", "", ""), ())
        network = NullTransport()
        election = GossipElection(context, host, section, lambda _: network, node_load=NodeLoad(host, read))
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(lambda: election.run(host, task_status=Ready()))
            await anyio.sleep(0.1)
            await play(election, network, host)
            tasks.cancel_scope.cancel()

    run_virtual(scenario)


def test_node_stats_travel_in_a_header_also_with_a_304() -> None:
    async def play(election: GossipElection, network: NullTransport, host: FakeHost) -> None:
        whole = network.responder.handle_poll(Caller(None, None))
        again = network.responder.handle_poll(Caller(whole.etag, None))
        assert (whole.status, again.status) == (200, 304)
        assert json.loads(whole.stats) == json.loads(again.stats) == dict(FIGURES)
        assert b"cpu_percent" not in whole.body

    answers({"observability": {}}, play, lambda: FIGURES)


def test_sharing_ends_and_begins_without_a_new_election() -> None:
    async def play(election: GossipElection, network: NullTransport, host: FakeHost) -> None:
        assert network.responder.handle_poll(Caller(None, None)).stats is not None
        election.adjust({"observability": {"shareNodeStats": False}})
        assert network.responder.handle_poll(Caller(None, None)).stats is None
        election.adjust({"observability": {}})
        assert network.responder.handle_poll(Caller(None, None)).stats is not None
        election.adjust({})
        assert network.responder.handle_poll(Caller(None, None)).stats is None

    answers({"observability": {}}, play, lambda: FIGURES)


def test_a_failed_sample_only_omits_the_stats() -> None:
    def broken() -> Mapping[str, float]:
        raise RuntimeError("no /proc here")

    async def play(election: GossipElection, network: NullTransport, host: FakeHost) -> None:
        reply = network.responder.handle_poll(Caller(None, None))
        assert (reply.status, reply.stats) == (200, None)
        assert election.view().quorate

    answers({"observability": {}}, play, broken)


@pytest.mark.parametrize("beside", [{}, {"observability": {"shareNodeStats": False}}], ids=["no block", "switched off"])
def test_nothing_is_sampled_unless_sharing_is_on(beside: Mapping[str, Any]) -> None:
    looked: list[int] = []

    def sample() -> Mapping[str, float]:
        looked.append(1)
        return FIGURES

    async def play(election: GossipElection, network: NullTransport, host: FakeHost) -> None:
        assert network.responder.handle_poll(Caller(None, None)).stats is None

    answers(beside, play, sample)
    assert looked == []


def test_the_real_figures_are_the_documented_ones() -> None:
    from cronstable_gossip.payload import NODE_STATS, build_stats, parse_stats

    figures = run_virtual(lambda: NodeLoad(FakeHost(VirtualClock.of_loop())).sample())
    assert set(figures) == set(NODE_STATS)
    assert set(parse_stats(build_stats(figures))) == set(NODE_STATS)


def test_process_cpu_is_measured_between_samples():
    async def main():
        load = NodeLoad(FakeHost(VirtualClock.of_loop()))
        await load.sample()
        start = time.process_time()
        while time.process_time() < start + 0.05:
            pass
        return await load.sample()

    assert run_virtual(main)["proc_cpu_percent"] > 0


# -- stats of peers ---------------------------------------------------------------------------------------------------


def get_peer_stats(c: Any, name: str = "a") -> dict[str, Any]:
    """Return the node stats by peer, as in GET /cluster."""
    return {peer.node_name: peer.node_stats for peer in c.members[name].election.view().peers}


def test_stats_expire_after_three_intervals_without_a_valid_header(cluster: Any) -> None:
    headers = {"b": '{"cpu_percent":7}', "c": None}

    async def scenario(c: Any) -> None:
        for name, header in headers.items():
            answer_with(c, name, header)
        await until(lambda: get_peer_stats(c) == {"b": {"cpu_percent": 7.0}, "c": None}, within=3)
        answer_with(c, "b", "{nonsense")
        await c.pause(1.5)
        assert get_peer_stats(c)["b"] == {"cpu_percent": 7.0}, "not yet old"
        await until(lambda: get_peer_stats(c)["b"] is None, within=3)
        answer_with(c, "b", '{"cpu_percent":8}')
        await until(lambda: get_peer_stats(c)["b"] == {"cpu_percent": 8.0}, within=2)
        c.network.cut("b", "ac", silent=True)
        await c.pause(2.5)
        assert get_peer_stats(c)["b"] == {"cpu_percent": 8.0}
        await c.pause(8)
        assert get_peer_stats(c)["b"] is None
        entry = next(node for node in c.members["a"].host.published[-1].nodes if node["node_name"] == "b")
        assert (entry["node_stats"], entry["jobs"]) == (None, {}), "runs stay with their time, the load does not"
        c.network.heal()
        await until(lambda: get_peer_stats(c)["b"] is not None, within=5)
        answer_with(c, "b", None)
        await until(lambda: get_peer_stats(c)["b"] is None, within=1.5, what="who shares no more to be shown no more")

    cluster(scenario)


def answer_with(c: Any, name: str, header: str | None) -> None:
    """Make node ``name`` send ``header`` as its node stats."""
    election = c.members[name].election

    class Answering:
        def handle_poll(self, caller: Caller) -> Reply:
            reply: Reply = election.handle_poll(caller)
            return replace(reply, stats=header)

        def handle_push(self, body: bytes) -> bool:
            return bool(election.handle_push(body))

    c.network.open[name] = Answering()


def test_a_failed_start_is_logged_once_and_retried_each_minute(tmp_path: Any) -> None:
    tries: list[float] = []

    async def scenario() -> None:
        import anyio

        clock = VirtualClock.of_loop()
        host = FakeHost(clock, "a")
        files: dict[str, Any] = {key: str(tmp_path / f"{key}.pem") for key in ("ca", "cert", "key")}
        settings = parse_mesh({**MESH, "tls": files})
        assert settings is not None
        mesh = make(settings, host)
        run = host.threads.run

        async def counted(call: Any, *, timeout: float, lane: str = "default") -> Any:
            tries.append(clock.now().boot)
            return await run(call, timeout=timeout, lane=lane)

        host.threads.run = counted
        started: list[bool] = []

        class StartRecorder:
            def started(self, value: None = None) -> None:
                started.append(True)

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(lambda: mesh.run(host, task_status=StartRecorder()))
            await anyio.sleep(150)
            assert started == [True], "whoever waits for services waits for no mesh"
            (line,) = host.logged("observability: cannot start")
            assert "cluster.observability.tls" in line or files["ca"] in line
            minutes = sorted({round((at - tries[0]) / 60) for at in tries})
            assert minutes == [0, 1, 2], "one try at the start and one each minute"
            tasks.cancel_scope.cancel()

    run_virtual(scenario)
    assert [round(at - tries[0]) for at in tries] == [0, 60, 120]
