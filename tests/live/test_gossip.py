"""Gossip clusters of real daemons under kills, freezes, partitions and certificate changes."""

from __future__ import annotations

import asyncio
import json
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Collection, Iterator
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import trustme

pytestmark = pytest.mark.integration

INTERVAL, TIMEOUT = 1.0, 2.0
BOUND = 2 * INTERVAL + TIMEOUT
"""The documented failover time, in seconds."""
LONG_TIMEOUT = 10.0
"""The ``connectTimeout`` of tests that never wait for it, so that a stall of a busy machine moves no leadership."""
SLACK = 15.0
"""Extra seconds for a busy machine. These tests do not measure speed."""

Fleet = Any
Wait = Callable[[Callable[[], object], float, str], None]
MINUTELY = (
    "  - name: minutely\n"
    "    command: 'echo \"$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    '    schedule: "* * * * *"\n'
    "    clusterPolicy: Leader\n"
)


class Link:
    """A TCP proxy in its own thread that forwards ``port`` to ``target`` while the link is up."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.up = True
        self._pipes: set[asyncio.StreamWriter] = set()
        self._server: asyncio.Server | None = None
        self._loop = asyncio.new_event_loop()
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.port = int(self._socket.getsockname()[1])
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._server = self._loop.run_until_complete(asyncio.start_server(self._accept, sock=self._socket))
        self._loop.run_forever()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
        except OSError:
            # The target is not listening.
            writer.transport.abort()
            return
        self._pipes |= {writer, far_writer}
        await asyncio.gather(self._pump(reader, far_writer), self._pump(far_reader, writer))
        self._pipes -= {writer, far_writer}

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(65536):
                if self.up:
                    writer.write(data)
        except OSError:
            writer.transport.abort()
        writer.close()

    async def _end(self) -> None:
        """Abort connections until all forwarding tasks have ended, including those that are still connecting."""
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for pipe in self._pipes:
                pipe.transport.abort()
            await asyncio.wait(tasks, timeout=0.1)
        if self._server is not None:
            self._server.close()
        # An aborted transport closes its socket in the next iteration of the loop.
        await asyncio.sleep(0)

    def stop(self) -> None:
        asyncio.run_coroutine_threadsafe(self._end(), self._loop).result(10)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()


class Certificates:
    """Certificates of one CA, in files."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ca = trustme.CA()

    def issue(self, name: str, ca: trustme.CA | None = None, not_after: datetime | None = None) -> dict[str, Path]:
        paths = {key: self.directory / f"{name}-{key}.pem" for key in ("ca", "cert", "key")}
        leaf = (ca or self.ca).issue_cert("localhost", "127.0.0.1", not_after=not_after)
        self.ca.cert_pem.write_to_path(str(paths["ca"]))
        leaf.private_key_pem.write_to_path(str(paths["key"]))
        paths["cert"].write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
        return paths


class Mesh:
    """Ports, certificates and one link for each ordered pair of nodes."""

    def __init__(self, directory: Path, ports: list[int], *, links: bool, timeout: float = LONG_TIMEOUT) -> None:
        self.timeout = timeout
        self.certificates = Certificates(directory)
        self.ports = ports
        self.names = [f"node-{chr(97 + i)}" for i in range(len(ports))]
        pairs = [(i, j) for i in range(len(ports)) for j in range(len(ports)) if i != j] if links else []
        self.links = {pair: Link(ports[pair[1]]) for pair in pairs}

    def cluster_of(self, i: int, members: Collection[int] | None = None) -> str:
        """Return the cluster keys for node ``i``. ``members`` defaults to all nodes."""
        files = self.certificates.issue(self.names[i])
        tls = ", ".join(f"{key}: {path}" for key, path in files.items())
        others = [j for j in (range(len(self.ports)) if members is None else members) if j != i]
        hosts = "".join(f"    - host: 127.0.0.1:{self._port(i, j)}\n" for j in others)
        return (
            f"  listen: 127.0.0.1:{self.ports[i]}\n  tls: {{{tls}}}\n  peers:\n{hosts}"
            f"  interval: {INTERVAL:g}\n  connectTimeout: {self.timeout:g}\n  electLeader: true\n"
        )

    def _port(self, i: int, j: int) -> int:
        link = self.links.get((i, j))
        return link.port if link is not None else self.ports[j]

    def cut(self, i: int, *, up: bool = False) -> None:
        """Cut all links of node ``i``, or restore them."""
        for (x, y), link in self.links.items():
            if i in (x, y):
                link.up = up

    def close(self) -> None:
        for link in self.links.values():
            link.stop()


@pytest.fixture
def make_mesh(tmp_path: Path, free_ports: Callable[[int], list[int]]) -> Iterator[Callable[..., Mesh]]:
    meshes: list[Mesh] = []

    def make(count: int = 3, *, links: bool = False, timeout: float = LONG_TIMEOUT) -> Mesh:
        meshes.append(Mesh(tmp_path, free_ports(count), links=links, timeout=timeout))
        return meshes[-1]

    yield make
    for mesh in meshes:
        mesh.close()


def settle(fleet: Fleet, waiting: Wait) -> None:
    """Wait until all nodes agree that the lowest name leads. Another node may lead briefly after a start."""
    fleet.wait_until_whole()
    waiting(lambda: fleet.leaders() == [fleet.nodes[0]], BOUND + SLACK, "the lowest name to lead")
    fleet.wait_until_whole()
    waiting(lambda: fleet.wait_for_leader(30) is fleet.nodes[0], 30, "the fleet's own polls to show it")


@pytest.fixture
def fleet(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait, request: pytest.FixtureRequest
) -> Fleet:
    fleet = make_fleet(backend_of=make_mesh(timeout=getattr(request, "param", LONG_TIMEOUT)).cluster_of)
    fleet.start()
    settle(fleet, waiting)
    return fleet


short_timeout = pytest.mark.parametrize("fleet", [TIMEOUT], indirect=True)


def expect_first_leads(fleet: Fleet, waiting: Wait) -> None:
    """Check that only the first node leads. After a stall, it says so only when it has polled its peers again."""

    def leads() -> bool:
        leaders = fleet.leaders()
        assert leaders in ([], [fleet.nodes[0]])
        return bool(leaders)

    waiting(leads, SLACK, "the leader to confirm its term")


def duplicates(fleet: Fleet) -> list[str]:
    times = [scheduled for _, scheduled, _ in fleet.occurrences()]
    return sorted({t for t in times if times.count(t) > 1})


def test_three_that_start_at_once_elect_the_lowest_name_and_run_each_occurrence_once(
    fleet: Fleet, waiting: Wait
) -> None:
    count = len(fleet.occurrences())
    waiting(lambda: len(fleet.occurrences()) >= count + 5, 20, "five occurrences")
    assert {node for node, _, _ in fleet.occurrences()[count + 1 :]} == {"node-a"}
    assert duplicates(fleet) == []
    assert fleet.two_leaders_at() == []


@pytest.mark.parametrize(
    "number",
    [
        signal.SIGKILL,
        pytest.param(
            signal.SIGTERM,
            marks=pytest.mark.release("tests/live/test_upgrade.py::test_gossip_nodes_of_both_versions_agree"),
        ),
    ],
)
def test_a_stopped_leader_is_replaced_and_returns_without_overlap(
    fleet: Fleet, waiting: Wait, rounds: int, number: int
) -> None:
    for _ in range(rounds):
        old = fleet.wait_for_leader(30)
        old.send(number)
        fleet.wait_for_leader(BOUND + SLACK, other_than=old)
        old.wait(20)
        old.start()
        settle(fleet, waiting)
    assert fleet.two_leaders_at() == []
    assert duplicates(fleet) == []


@short_timeout
@pytest.mark.release(
    "plugins/cronstable-gossip/tests/test_cluster.py::test_a_suspended_leader_polls_again_before_it_leads"
)
def test_a_leader_frozen_while_another_took_over_starts_nothing_on_its_old_view(fleet: Fleet, waiting: Wait) -> None:
    old = fleet.wait_for_leader(30)
    waiting(lambda: any(o[0] == old.name for o in fleet.occurrences()), 10, "the leader to run something")
    old.send(signal.SIGSTOP)
    frozen = time.time()
    new = fleet.wait_for_leader(BOUND + SLACK, other_than=old)
    waiting(lambda: time.time() > frozen + 2 * BOUND, 3 * BOUND, "twice the bound")
    old.send(signal.SIGCONT)
    waiting(lambda: fleet.leaders() == [old], BOUND + SLACK, "the lowest name to lead again")
    count = len(fleet.occurrences())
    waiting(lambda: len(fleet.occurrences()) >= count + 3, 15, "the work to go on")
    assert new is not old
    assert fleet.two_leaders_at() == []
    assert duplicates(fleet) == []


@short_timeout
@pytest.mark.release(
    "tests/scenarios/leaseless/test_gossip_lost_work.py::test_a_short_freeze_of_the_leader_is_caught_up"
)
def test_short_stalls_cause_no_duplicate_runs(fleet: Fleet, waiting: Wait, rounds: int) -> None:
    pause = threading.Event()
    for turn in range(4 * rounds):
        old = fleet.wait_for_leader(30)
        old.send(signal.SIGSTOP)
        pause.wait(0.3 + turn * 0.45 % 2.5)
        old.send(signal.SIGCONT)
        pause.wait(0.4)
    fleet.wait_until_whole()
    count = len(fleet.occurrences())
    waiting(lambda: len(fleet.occurrences()) >= count + 2, 15, "the work to go on")
    assert duplicates(fleet) == []
    assert fleet.two_leaders_at() == []


def test_a_cut_off_leader_steps_down_and_the_majority_goes_on(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh(links=True, timeout=TIMEOUT)
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet, waiting)
    for _ in range(2):
        mesh.cut(0)
        waiting(lambda: fleet.leaders() == [fleet.nodes[1]], BOUND + SLACK, "the majority to elect")
        assert not (fleet.nodes[0].cluster() or {}).get("quorate")
        mesh.cut(0, up=True)
        waiting(lambda: fleet.leaders() == [fleet.nodes[0]], BOUND + TIMEOUT + SLACK, "the cluster to heal")
    assert fleet.two_leaders_at() == []
    assert duplicates(fleet) == []


def test_the_fleet_shows_what_every_node_runs_in_the_documented_form(fleet: Fleet, waiting: Wait, repo: Path) -> None:
    def query() -> dict[str, Any]:
        with urllib.request.urlopen(f"http://127.0.0.1:{fleet.nodes[2].port}/fleet", timeout=10) as answer:
            found: dict[str, Any] = json.loads(answer.read())
        return found

    def ran() -> bool:
        of = {node["node_name"]: node["jobs"] for node in query()["nodes"]}
        return bool(of.get("node-b") and of.get("node-a") and of["node-a"]["tick"]["last"])

    waiting(ran, BOUND + SLACK, "both peers and the runs of the leader to be known")
    document = query()
    page = (repo / "docs/reference/http-api.md").read_text(encoding="utf-8")
    example = json.loads(page.partition("### GET /fleet")[2].partition("```json\n")[2].partition("```")[0])
    assert document.keys() == example.keys()
    assert {frozenset(node) for node in document["nodes"]} == {frozenset(node) for node in example["nodes"]}
    assert [(node["node_name"], node["self"], node["status"]) for node in document["nodes"]] == [
        ("node-c", True, "self"),
        ("node-a", False, "agreed"),
        ("node-b", False, "agreed"),
    ]
    summary = document["nodes"][1]["jobs"]["tick"]
    assert summary.keys() == {"running", "enabled", "last", "scheduled_in"}
    assert summary["last"]["outcome"] == "success"


@pytest.mark.release(
    "plugins/cronstable-gossip/tests/test_cluster.py::test_duplicate_names_stop_leader_jobs_until_one_node_leaves"
)
def test_a_duplicate_name_stops_leader_jobs_until_it_leaves(fleet: Fleet, tmp_path: Path, waiting: Wait) -> None:
    twin = fleet.nodes[2]
    twin.send(signal.SIGKILL)
    twin.wait(10)
    twin.config.write_text(twin.config.read_text().replace("nodeName: node-c", "nodeName: node-b"))
    twin.start()
    first = fleet.nodes[0]
    waiting(lambda: (first.cluster() or {}).get("conflict_names") == ["node-b"], BOUND + SLACK, "the conflict")
    waiting(lambda: "conflict" in first.fetch_reasons("tick"), BOUND + SLACK, "a skipped occurrence")
    count = len(fleet.occurrences())
    twin.send(signal.SIGKILL)
    twin.wait(10)
    waiting(lambda: len(fleet.occurrences()) > count + 1, BOUND + SLACK, "the gate to open again")
    assert duplicates(fleet) == []


def test_a_node_with_a_certificate_of_another_ca_is_untrusted_and_leads_nothing(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of)
    mesh.certificates.issue("node-a", ca=trustme.CA())
    fleet.start()
    waiting(lambda: fleet.leaders() == [fleet.nodes[1]], 30, "the others to elect")

    def statuses() -> list[str]:
        return [peer["status"] for peer in (fleet.nodes[1].cluster() or {}).get("peers", [])]

    waiting(lambda: statuses() == ["untrusted", "agreed"], BOUND + SLACK, "the stranger to be seen as one")
    assert not (fleet.nodes[0].cluster() or {}).get("quorate")

    (mesh.certificates.directory / "node-c-cert.pem").unlink()
    fleet.nodes[2].send(signal.SIGKILL)
    fleet.nodes[2].wait(10)
    fleet.nodes[2].start()
    waiting(lambda: "node-c-cert.pem" in (fleet.nodes[2].cluster() or {}).get("error", ""), 30, "the failed start")
    for node, cause in ((fleet.nodes[1], "is untrusted: [SSL"), (fleet.nodes[2], "node-c-cert.pem")):
        for words, code in ((["status"], 0), (["health", "--strict"], 1)):
            command = [sys.executable, "-m", "cronstable", *words, "--url", f"http://127.0.0.1:{node.port}"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
            said = done.stdout + done.stderr
            assert (done.returncode, cause in said, "store" in said) == (code, True, False), said


@pytest.mark.release("tests/scenarios/leaseless/test_gossip_lost_work.py", "tests/lost_work/test_seeds.py")
def test_a_job_due_while_the_leader_was_stopped_runs_once(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    fleet = make_fleet(backend_of=make_mesh().cluster_of, jobs=MINUTELY)
    fleet.start()
    settle(fleet, waiting)
    boundary = (time.time() // 60 + 1) * 60
    waiting(lambda: time.time() > boundary - 0.6, 62, "the end of the minute")
    old = fleet.wait_for_leader(10)
    old.send(signal.SIGSTOP)
    waiting(lambda: time.time() > boundary + 0.7, 5, "the minute to have begun")
    old.send(signal.SIGCONT)
    due = datetime.fromtimestamp(boundary, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def ran() -> list[str]:
        """Return the nodes that started this occurrence, ignoring earlier ones."""
        return [node for node, scheduled, _ in fleet.occurrences() if scheduled == due]

    waiting(ran, BOUND + SLACK, "the job")
    assert ran() == [old.name], "late, but nobody else had led"


def test_validation_names_missing_gossip_keys(tmp_path: Path) -> None:
    config = tmp_path / "bare.yaml"
    config.write_text("jobs: []\ncluster: {electLeader: true}\n")
    command = [sys.executable, "-m", "cronstable", "-c", str(config), "--validate-config"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=dict(os.environ))
    output = done.stdout + done.stderr
    assert done.returncode != 0
    assert [key for key in ("listen", "tls", "peers") if f"needs `{key}`" not in output] == []


def test_a_mesh_beside_a_lease_shows_the_fleet_and_its_edit_keeps_the_leader(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait, tmp_path: Path
) -> None:
    mesh = make_mesh(2)

    def backend_of(i: int) -> str:
        keys = mesh.cluster_of(i).replace("  electLeader: true\n", "").replace("\n  ", "\n    ")
        lease = f"  backend: filesystem\n  filesystem:\n    path: {tmp_path / 'shared'}\n    ttl: 5\n"
        return f"{lease}  observability:\n  {keys}"

    fleet = make_fleet(2, backend_of=backend_of)
    fleet.start()
    fleet.wait_until_whole()

    def nodes(node: Any) -> list[Any]:
        with urllib.request.urlopen(f"http://127.0.0.1:{node.port}/fleet", timeout=5) as answer:
            return list(json.load(answer)["nodes"])

    def query() -> bool:
        found = [nodes(node) for node in fleet.nodes]
        return all(len(both) == 2 and all(n["jobs"] is not None and n["node_stats"] for n in both) for both in found)

    waiting(query, 60, "both nodes to show both")
    assert [node["node_name"] for node in nodes(fleet.nodes[1])] == ["node-b", "node-a"]
    leader = fleet.wait_for_leader(30)
    fence = leader.cluster()["lease"]["fence"]
    config = leader.config.read_text()
    leader.config.write_text(config[: config.index("  observability:")] + config[config.index("jobs:") :])
    leader.send(signal.SIGHUP)
    other = next(node for node in fleet.nodes if node is not leader)
    waiting(lambda: any(n["status"] != "agreed" for n in nodes(other)[1:]), 60, "the other to miss it")
    waiting(lambda: nodes(leader) == [], 60, "the mesh to be gone")
    assert leader.cluster()["is_leader"]
    assert leader.cluster()["lease"]["fence"] == fence
    assert "leadership lost" not in leader.log.read_text()


def test_an_edit_with_a_half_written_certificate_applies_once_it_is_complete(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet, waiting)
    leader, losses = fleet.nodes[0], count_losses(fleet, waiting)
    certificate = mesh.certificates.directory / f"{leader.name}-cert.pem"

    def reload() -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{leader.port}/summary", timeout=30) as answer:
            return json.load(answer)["reload"]

    whole = certificate.read_bytes()
    certificate.write_bytes(whole[: len(whole) // 2])
    config = leader.config.read_text()
    leader.config.write_text(config.replace(f"interval: {INTERVAL:g}\n", f"interval: {SLOW:g}\n"))
    leader.send(signal.SIGHUP)
    waiting(lambda: not reload()["ok"], 60, "the edit to be refused")
    assert certificate.name in reload()["error"]
    expect_first_leads(fleet, waiting)
    assert count_losses(fleet, waiting) == losses
    assert "leadership lost" not in leader.log.read_text()
    certificate.write_bytes(whole)
    leader.send(signal.SIGHUP)
    waiting(lambda: reload()["ok"], 60, "the edit to count")
    settle(fleet, waiting)


def fetch_fleet_decisions(node: Any) -> dict[str, Any]:
    with urllib.request.urlopen(
        f"http://127.0.0.1:{node.port}/jobs/tick/decisions?fleet=true&limit=50", timeout=5
    ) as answer:
        found: dict[str, Any] = json.load(answer)
        return found


def check_fleet_decisions(fleet: Any, channel: str, waiting: Wait) -> None:
    """Check that a node returns all nodes' decisions on one occurrence, and names a killed node."""
    name, due = fleet.wait_for_next_run()
    wanted = {node.name: "run" if node.name == name else "skip" for node in fleet.nodes}

    def query(node: Any) -> dict[str, str]:
        rows = fetch_fleet_decisions(node)["decisions"]
        at = datetime.fromisoformat(due)
        return {row["node"]: row["verdict"] for row in rows if datetime.fromisoformat(row["scheduled_at"]) == at}

    waiting(lambda: [query(node) for node in fleet.nodes] == [wanted] * len(fleet.nodes), 30, "each to tell for all")
    first, *_, last = [node for node in fleet.nodes if node.name != name]
    command = [sys.executable, "-m", "cronstable", "why", "tick", due, "--url", f"http://127.0.0.1:{first.port}"]
    output = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=dict(os.environ))
    lines = output.stdout.splitlines()
    assert (output.returncode, output.stderr, lines[0]) == (0, "", f"tick, due {due}")
    assert lines[1].startswith(f"  ran on {name}")
    assert [node for node in wanted if node != name and node in output.stdout] == []
    last.send(signal.SIGKILL)
    last.wait(10)
    found = fetch_fleet_decisions(first)
    assert found["channel"] == channel
    assert {node["node"]: node["answered"] for node in found["nodes"]} == {
        node.name: node is not last for node in fleet.nodes
    }
    (problem,) = [node["problem"] for node in found["nodes"] if not node["answered"]]
    assert problem
    assert {row["node"] for row in found["decisions"]} == {node.name for node in fleet.nodes if node is not last}
    output = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=dict(os.environ))
    assert [line for line in output.stdout.splitlines() if line.startswith(f"no answer from {last.name}: ")]


def test_one_gossip_node_returns_the_decisions_of_all(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    fleet = make_fleet(3, backend_of=make_mesh(3).cluster_of)
    fleet.start()
    settle(fleet, waiting)
    check_fleet_decisions(fleet, "gossip", waiting)


@pytest.mark.release(
    "::test_one_gossip_node_returns_the_decisions_of_all",
    "::test_a_mesh_beside_a_lease_shows_the_fleet_and_its_edit_keeps_the_leader",
)
def test_a_lease_node_returns_fleet_decisions_only_with_a_mesh(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait, tmp_path: Path
) -> None:
    mesh = make_mesh(3)

    def backend_of(i: int) -> str:
        keys = mesh.cluster_of(i).replace("  electLeader: true\n", "").replace("\n  ", "\n    ")
        lease = f"  backend: filesystem\n  filesystem:\n    path: {tmp_path / 'shared'}\n    ttl: 5\n"
        return f"{lease}  observability:\n  {keys}"

    fleet = make_fleet(3, backend_of=backend_of)
    fleet.start()
    fleet.wait_until_whole()
    check_fleet_decisions(fleet, "observability", waiting)
    alone = next(node for node in fleet.nodes if node.alive)
    config = alone.config.read_text()
    alone.config.write_text(config[: config.index("  observability:")] + config[config.index("jobs:") :])
    alone.send(signal.SIGHUP)
    waiting(lambda: fetch_fleet_decisions(alone)["channel"] == "none", 60, "the mesh to be gone")
    found = fetch_fleet_decisions(alone)
    assert [node["node"] for node in found["nodes"]] == [alone.name] == [*{row["node"] for row in found["decisions"]}]


EVERY_THREE = (
    "  - name: three\n"
    "    command: 'echo \"$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    '    schedule: "*/3 * * * * * *"\n'
    "    clusterPolicy: Leader\n"
)


class Migration:
    """Three nodes whose cluster section is edited while they run."""

    def __init__(self, fleet: Fleet, mesh: Mesh, waiting: Wait) -> None:
        self.fleet, self.mesh, self.waiting = fleet, mesh, waiting
        self.names = {node.name: i for i, node in enumerate(fleet.nodes)}

    def edit(self, node: Any, *, cluster: bool = True, elects: bool = False) -> None:
        """Edit the configuration just after an occurrence, to leave time before the next."""
        count = len(self.fleet.occurrences())
        text = node.config.read_text()
        head, tail = text[: text.index("cluster:")] if "cluster:" in text else text.split("jobs:")[0], text
        section = self.mesh.cluster_of(self.names[node.name])
        section = section if elects else section.replace("electLeader: true", "electLeader: false")
        own = f"cluster:\n  nodeName: {node.name}\n{section}" if cluster else ""
        node.config.write_text(f"{head}{own}jobs:{tail.split('jobs:')[1]}")
        if node.alive:
            self.waiting(lambda: len(self.fleet.occurrences()) > count, 60, "an occurrence")
            node.send(signal.SIGHUP)

    def runs(self, more: int = 2) -> None:
        """Wait for ``more`` further occurrences."""
        count = len({at for _, at, _ in self.fleet.occurrences()})
        self.waiting(lambda: len({at for _, at, _ in self.fleet.occurrences()}) >= count + more, 60, "occurrences")

    def agreed(self) -> None:
        def all_agree() -> bool:
            views = [node.cluster() for node in self.fleet.nodes]
            return all(v and [p["status"] for p in v.get("peers", [])] == ["agreed", "agreed"] for v in views)

        self.waiting(all_agree, 60, "all to agree")

    def elected(self, count: int) -> None:
        def switched() -> bool:
            return sum(bool((node.cluster() or {}).get("elect_leader")) for node in self.fleet.nodes) == count

        self.waiting(switched, 60, f"{count} nodes to elect")


def test_one_node_becomes_a_cluster_and_one_node_again_and_no_occurrence_is_lost(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of, jobs=EVERY_THREE)
    first, *others = fleet.nodes
    way = Migration(fleet, mesh, waiting)
    way.edit(first, cluster=False)
    first.start()
    waiting(lambda: fleet.occurrences(), 60, "the single node to run")
    for node in (first, *others):
        # First without an election: the replicas agree, and each still runs every job.
        way.edit(node)
        if node is not first:
            node.start()
    way.agreed()
    for count, node in enumerate(fleet.nodes, start=1):
        way.edit(node, elects=True)
        way.elected(count)
    switched = max(at for _, at, _ in fleet.occurrences())
    way.runs(3)
    since = [at for _, at, _ in fleet.occurrences() if at > switched]
    assert len(since) == len(set(since)), "doubled after the last node had switched"
    for count, node in enumerate(fleet.nodes, start=1):
        way.edit(node)
        way.elected(len(fleet.nodes) - count)
    for node in others:
        node.send(signal.SIGTERM)
        node.wait(30)
    way.edit(first, cluster=False)
    way.runs()
    times = sorted({datetime.fromisoformat(at).timestamp() for _, at, _ in fleet.occurrences()})
    assert times == [times[0] + 3 * i for i in range(len(times))], "an occurrence was lost on the way"


@pytest.mark.release(
    "plugins/cronstable-gossip/tests/test_cluster.py::test_one_way_link_failures_never_give_two_leaders_among_four_nodes"
)
def test_one_way_links_and_bridges_never_make_two_leaders_and_a_majority_always_has_one(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh(links=True, timeout=TIMEOUT)
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet, waiting)
    first, second, _ = fleet.nodes
    broken = {
        "a does not hear b, who hears a": ([(0, 1)], first),
        "a and b only have c in common": ([(0, 1), (1, 0)], first),
        "nobody hears a, who hears all": ([(1, 0), (2, 0)], second),
    }
    for what, (pairs, leader) in broken.items():
        for pair in pairs:
            mesh.links[pair].up = False
        # The leader must belong to a majority with links in both directions.
        waiting(lambda: noticed(fleet), 60, f"{what}: the break to be noticed")
        waiting(lambda leader=leader: fleet.leaders() == [leader], 60, f"{what}: {leader.name} to lead")
        for pair in pairs:
            mesh.links[pair].up = True
        settle(fleet, waiting)
    assert fleet.two_leaders_at() == []
    assert duplicates(fleet) == []


def count_losses(fleet: Fleet, waiting: Wait) -> int:
    """Count the logged losses of leadership. A node that starts early may lead until a lower name joins."""

    def count(text: str) -> list[int]:
        return [node.log.read_text().count(text) for node in fleet.nodes]

    def is_logged() -> bool:
        terms = zip(count("this node is the leader"), count("leadership lost"), strict=True)
        return [begun - ended for begun, ended in terms] == [1, 0, 0]

    # GET /cluster shows a change before the log does.
    waiting(is_logged, 30, "the logs to show that only the lowest name leads")
    return sum(count("leadership lost"))


def noticed(fleet: Fleet) -> bool:
    views = [node.cluster() for node in fleet.nodes]
    return any(peer["status"] != "agreed" for view in views if view for peer in view["peers"])


@pytest.mark.endurance
def test_certificate_rotation_keeps_the_leader(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet, waiting)
    losses = count_losses(fleet, waiting)
    for name in mesh.names:
        mesh.certificates.issue(name)
    changed = "the certificates changed and are in use"
    waiting(lambda: all(changed in node.log.read_text() for node in fleet.nodes), 150, "the rotation")
    fleet.wait_until_whole()
    expect_first_leads(fleet, waiting)
    assert fleet.two_leaders_at() == []
    assert count_losses(fleet, waiting) == losses


class Members:
    """Nodes whose list of members is edited while they run."""

    def __init__(self, fleet: Fleet, mesh: Mesh) -> None:
        self.fleet, self.mesh = fleet, mesh

    def edit(self, i: int, members: Collection[int]) -> None:
        node = self.fleet.nodes[i]
        text = node.config.read_text()
        head, jobs = text[: text.index("cluster:")], text[text.index("jobs:") :]
        own = f"cluster:\n  nodeName: {node.name}\n{self.mesh.cluster_of(i, members)}"
        node.config.write_text(head + own + jobs)
        if node.alive:
            node.send(signal.SIGHUP)

    def start_three(self, waiting: Wait) -> None:
        """Start the first three nodes. Two can elect while the third is still starting and ignores SIGHUP."""
        for i in range(3):
            self.edit(i, range(3))
            self.fleet.nodes[i].start()
        waiting(lambda: [self.shown(i, "leader") for i in range(3)] == ["node-a"] * 3, 60, "three to elect")

    def shown(self, i: int, key: str) -> Any:
        return (self.fleet.nodes[i].cluster() or {}).get(key)

    def statuses(self, i: int) -> list[str]:
        return [peer["status"] for peer in self.shown(i, "peers") or []]


@pytest.mark.release(
    "plugins/cronstable-gossip/tests/test_cluster.py",
    "plugins/cronstable-gossip/tests/test_network.py::test_an_expired_certificate_fails_in_both_directions",
)
def test_three_grow_to_five_without_duplicates_and_an_expired_node_is_excluded(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh(5)
    fleet = make_fleet(5, backend_of=mesh.cluster_of)
    of = Members(fleet, mesh)
    of.start_three(waiting)
    waiting(lambda: fleet.occurrences(), 60, "the job to run")
    for i in (3, 4):
        fleet.nodes[i].start()
    waiting(lambda: of.shown(3, "conflicting_sizes") == [3], 60, "the newcomers to see that the others count three")
    count = len(fleet.occurrences())
    for i in range(3):
        of.edit(i, range(5))
    waiting(lambda: [of.shown(i, "conflict") for i in range(5)] == [False] * 5, 60, "all to count five")
    waiting(lambda: [of.shown(i, "leader") for i in range(5)] == ["node-a"] * 5, 60, "five to have one leader")
    waiting(lambda: len(fleet.occurrences()) > count + 2, 60, "the job to go on")
    assert duplicates(fleet) == []
    assert of.shown(0, "quorum") == 3
    last = fleet.nodes[4]
    last.send(signal.SIGKILL)
    last.wait(10)
    mesh.certificates.issue(last.name, not_after=datetime(2020, 1, 1, tzinfo=UTC))
    last.start()
    waiting(lambda: of.statuses(0) == ["agreed", "agreed", "agreed", "untrusted"], 60, "it to be untrusted")
    assert "expired" in of.shown(0, "peers")[3]["last_error"]
    assert not of.shown(4, "quorate")
    expect_first_leads(fleet, waiting)
    assert duplicates(fleet) == []


SLOW = 5.0
"""A poll interval, in seconds, that is long compared with a process start."""
SHARED = "  - name: NAME\n    command: 'true'\n    schedule: \"* * * * * * *\"\n    clusterPolicy: Leader\n"


class StallDetector:
    """A thread that watches the clock to detect stalls of the whole machine."""

    STEP = 0.05
    LATE = 0.25

    def __init__(self) -> None:
        self.standstills: list[tuple[float, float]] = []
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> StallDetector:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join(10)

    def _run(self) -> None:
        before = time.time()
        while not self._over.wait(self.STEP):
            now = time.time()
            if now - before > self.LATE:
                self.standstills.append((before + self.STEP, now))
            before = now

    def measure_stall(self, begin: float, end: float) -> float:
        """Return the seconds for which the machine stalled between ``begin`` and ``end``."""
        return sum(max(0.0, min(end, b) - max(begin, a)) for a, b in self.standstills)


class Owners:
    """The occurrences of each job that had an owner. It uses the nodes' decisions, so late starts do not matter."""

    def __init__(self, fleet: Fleet, jobs: Collection[str]) -> None:
        self._fleet = fleet
        self._owned: dict[str, set[float]] = {job: set() for job in jobs}

    def note(self) -> None:
        """Collect the decisions of all running nodes, because a restart clears them."""
        for node in (node for node in self._fleet.nodes if node.alive):
            for job, times in self._owned.items():
                url = f"http://127.0.0.1:{node.port}/jobs/{job}/decisions?limit=1000"
                with urllib.request.urlopen(url, timeout=30) as answer:
                    decisions = json.load(answer)["decisions"]
                times |= {
                    datetime.fromisoformat(decision["scheduled_at"]).timestamp()
                    for decision in decisions
                    if (decision["verdict"], decision["reason"]) == ("run", "owner")
                }

    def seen(self) -> bool:
        """Return whether each job has had an owner."""
        self.note()
        return all(self._owned.values())

    def spans(self) -> dict[str, list[tuple[float, float]]]:
        """Return the intervals between each job's consecutive owned occurrences."""
        return {job: list(pairwise(sorted(times))) for job, times in self._owned.items()}


@pytest.mark.endurance
def test_restarts_in_any_order_leave_no_shared_job_without_an_owner_for_two_intervals(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait, rounds: int
) -> None:
    """Restart ten times per round. ``make endurance`` has ten rounds, which take eight minutes."""
    mesh = make_mesh(timeout=TIMEOUT)

    def spread(i: int) -> str:
        keys = mesh.cluster_of(i).replace(f"interval: {INTERVAL:g}\n", f"interval: {SLOW:g}\n")
        return f"{keys}  distribution: spread\n"

    jobs = [f"shared-{number}" for number in range(4)]
    fleet = make_fleet(backend_of=spread, jobs="".join(SHARED.replace("NAME", name) for name in jobs))

    def connected() -> bool:
        views = [node.cluster() for node in fleet.nodes]
        return all(
            v and v.get("quorate") and [p["status"] for p in v.get("peers", [])] == ["agreed", "agreed"] for v in views
        )

    fleet.start()
    waiting(connected, 60, "all to agree")
    owners = Owners(fleet, jobs)
    waiting(owners.seen, 30, "each job to have an owner")
    order = random.Random(5)
    with StallDetector() as ticker:
        for _ in range(10 * rounds):
            node = order.choice(fleet.nodes)
            for again in (True, False):
                owners.note()
                node.send(order.choice((signal.SIGKILL, signal.SIGTERM)))
                node.wait(30)
                node.start()
                if not again or order.random() < 0.7:
                    break
                # Stop the node again before its peers have acknowledged it.
                waiting(node.cluster, 60, "it to answer")
            waiting(connected, 60, "all to agree again")
        owners.note()
    longest = {
        job: max((after - before - ticker.measure_stall(before, after), after - before) for before, after in spans)
        for job, spans in owners.spans().items()
    }
    print(f"the longest seconds between two owned occurrences, without standstills and with them: {longest}")
    print(f"this machine stood still {len(ticker.standstills)} times: {ticker.standstills}")
    assert {job: gap for job, gap in longest.items() if gap[0] > 2 * SLOW} == {}


@pytest.mark.release("plugins/cronstable-gossip/tests/test_cluster.py::test_nodes_that_come_and_go_never_lead_together")
def test_a_replacement_node_at_a_members_address_never_leads_beside_another(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet, waiting)
    place = fleet.nodes[2]
    before = place.config.read_text()
    for text, leader in ((before.replace("nodeName: node-c", "nodeName: node-0"), place), (before, fleet.nodes[0])):
        place.send(signal.SIGKILL)
        place.wait(10)
        mesh.certificates.issue("node-c")
        place.config.write_text(text)
        place.start()
        waiting(lambda leader=leader: fleet.leaders() == [leader], 60, "the first name to lead")
        fleet.wait_until_whole()
        count = len(fleet.occurrences())
        waiting(lambda count=count: len(fleet.occurrences()) > count + 1, 30, "the job to go on")
    assert fleet.two_leaders_at() == []
    assert duplicates(fleet) == []


THIN = "a b: ad ae bc bd"
"""An entry of thin-bridges.txt: the leaders, then the working links."""


@pytest.mark.endurance
def test_a_thin_bridge_gives_two_leaders_until_the_network_heals(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait, repo: Path
) -> None:
    assert THIN in (repo / "plugins" / "cronstable-gossip" / "thin-bridges.txt").read_text().splitlines()
    leaders, _, links = THIN.partition(": ")
    whole = {frozenset("abcde".index(end) for end in link) for link in links.split()}
    mesh = make_mesh(5, links=True, timeout=TIMEOUT)
    fleet = make_fleet(5, backend_of=mesh.cluster_of)
    fleet.start()
    fleet.wait_until_whole()
    waiting(lambda: fleet.leaders() == [fleet.nodes[0]], 60, "the lowest name to lead")
    for pair, link in mesh.links.items():
        link.up = frozenset(pair) in whole
    expected = [f"node-{letter}" for letter in leaders.split()]
    waiting(lambda: [node.name for node in fleet.leaders()] == expected, 60, "those whom the list names to lead")
    broken = len(fleet.occurrences())
    waiting(lambda: {o[0] for o in fleet.occurrences()[broken:]} >= set(expected), 30, "both of them to run the job")
    assert {o[0] for o in fleet.occurrences()[broken:]} == set(expected)
    for link in mesh.links.values():
        link.up = True
    waiting(lambda: fleet.leaders() == [fleet.nodes[0]], 60, "one to lead again")


@pytest.mark.release(
    "plugins/cronstable-gossip/tests/test_cluster.py::test_one_differing_member_is_logged_but_is_not_a_conflict"
)
def test_one_differing_member_is_logged_and_jobs_continue(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    mesh = make_mesh(4)
    fleet = make_fleet(4, backend_of=mesh.cluster_of)
    of = Members(fleet, mesh)
    of.start_three(waiting)
    fleet.start_polling()
    # Another node may have led while node-a was still starting.
    waiting(lambda: any(node == "node-a" for node, _, _ in fleet.occurrences()), 30, "node-a to run the job")
    before = set(fleet.occurrences())
    of.edit(3, (0, 1, 3))
    fleet.nodes[3].start()
    of.edit(1, (0, 1, 3))
    output = "the member lists have the same size but different nodes: members 'node-"
    waiting(lambda: all(output in node.log.read_text() for node in fleet.nodes[:2]), 60, "the difference to be said")
    waiting(lambda: [of.shown(i, "leader") for i in range(4)] == ["node-a"] * 4, 60, "all to follow one leader")
    assert [of.shown(i, "conflict") for i in range(4)] == [False] * 4
    count = len(fleet.occurrences())
    waiting(lambda: len(fleet.occurrences()) >= count + 3, 30, "the job to go on")
    assert {node for node, _, _ in set(fleet.occurrences()) - before} == {"node-a"}
    assert duplicates(fleet) == []
    assert fleet.two_leaders_at() == []


ONCE = (
    "  - name: once\n"
    "    command: 'echo $NODE >> STAMPS.once'\n"
    "    schedule: '@reboot'\n"
    "    clusterPolicy: PreferLeader\n"
)


@pytest.mark.release("plugins/cronstable-gossip/tests/test_cluster.py", "tests/scenarios/schedule/test_reboot.py")
def test_a_prefer_leader_reboot_job_runs_once_when_nodes_start_one_after_another(
    make_fleet: Callable[..., Fleet], make_mesh: Callable[..., Mesh], waiting: Wait
) -> None:
    fleet = make_fleet(backend_of=make_mesh().cluster_of, jobs=ONCE)
    lowest, first, _ = fleet.nodes
    runs = Path(f"{fleet.stamps}.once")
    first.start()
    waiting(runs.exists, 30, "the lone node to run the job")
    lowest.start()
    waiting(
        lambda: "@reboot already ran" in lowest.log.read_text() or lowest.name in runs.read_text(),
        30,
        "the second node to decide",
    )
    assert runs.read_text().split() == [first.name]
