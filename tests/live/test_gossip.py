"""Gossip clusters of real daemons under kills, partitions and changes of certificates and members."""

import json
import signal
from datetime import datetime

import pytest
import trustme

from cronstable_daemon.cli.main import run
from tests.integration.daemon import wait_until
from tests.live.fleet import ROUNDS, STAMP, Fleet, call
from tests.live.mesh import BOUND, INTERVAL, LONG_TIMEOUT, SLACK, TIMEOUT, Mesh, settle
from tests.terminal import shorten

pytestmark = pytest.mark.integration

DECISIONS = "/jobs/tick/decisions?fleet=true&limit=50"


@pytest.fixture
def make_mesh(tmp_path, free_ports):
    meshes = []

    def make(count=3, *, links=False, timeout=LONG_TIMEOUT):
        meshes.append(Mesh(tmp_path, free_ports(count), links=links, timeout=timeout))
        return meshes[-1]

    yield make
    for mesh in meshes:
        mesh.close()


def expect_first_leads(fleet):
    """Check that only the first node leads. After a stall, it says so only when it has polled its peers again."""

    def leads():
        leaders = fleet.leaders()
        assert leaders in ([], [fleet.nodes[0]])
        return bool(leaders)

    wait_until(leads, SLACK, "the leader to confirm its term")


class TestThreeNodes:
    """These tests share their daemons."""

    @pytest.fixture(scope="class")
    @staticmethod
    def shared_fleet(tmp_path_factory, free_ports):
        directory = tmp_path_factory.mktemp("fleet")
        fleet = Fleet(directory, free_ports(3), Mesh(directory, free_ports(3)).cluster_of, STAMP)
        try:
            fleet.start()
            yield fleet
        finally:
            fleet.stop()

    @pytest.fixture
    def fleet(self, shared_fleet):
        shared_fleet.heal()
        settle(shared_fleet)
        yield shared_fleet
        shared_fleet.print_logs()

    def test_three_that_start_at_once_elect_the_lowest_name_and_run_each_occurrence_once(self, fleet):
        count = len(fleet.occurrences())
        wait_until(lambda: len(fleet.occurrences()) >= count + 5, 20, "five occurrences")
        assert {node for node, _, _ in fleet.occurrences()[count + 1 :]} == {"node-a"}
        assert fleet.find_duplicates() == []
        assert fleet.two_leaders_at() == []

    def test_the_fleet_shows_what_every_node_runs_in_the_documented_form(self, fleet, repo):
        def query():
            return call(fleet.nodes[2], "/fleet")

        def ran():
            of = {node["node_name"]: node["jobs"] for node in query()["nodes"]}
            return bool(of.get("node-b") and of.get("node-a") and of["node-a"]["tick"]["last"])

        wait_until(ran, BOUND + SLACK, "both peers and the runs of the leader to be known")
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

    @pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.release)])
    def test_a_stopped_leader_is_replaced_and_returns_without_overlap(self, fleet, number):
        for _ in range(ROUNDS):
            old = fleet.wait_for_leader(30)
            old.send(number)
            fleet.wait_for_leader(BOUND + SLACK, other_than=old)
            old.wait(20)
            old.start()
            settle(fleet)
        fleet.wait_for_next_run()  # An orderly stop and return can fit between two runs.
        assert fleet.two_leaders_at() == []
        assert fleet.find_duplicates() == []

    def test_a_node_returns_the_decisions_of_all_and_names_a_killed_node(self, fleet, capsys):
        name, due = fleet.wait_for_next_run()
        wanted = {node.name: "run" if node.name == name else "skip" for node in fleet.nodes}

        def query(node):
            rows = call(node, DECISIONS)["decisions"]
            at = datetime.fromisoformat(due)
            return {row["node"]: row["verdict"] for row in rows if datetime.fromisoformat(row["scheduled_at"]) == at}

        wait_until(
            lambda: [query(node) for node in fleet.nodes] == [wanted] * len(fleet.nodes), 30, "each to tell for all"
        )
        first, *_, last = [node for node in fleet.nodes if node.name != name]
        command = ("why", "tick", due, "--url", f"http://127.0.0.1:{first.port}")
        code = run(command)
        output = capsys.readouterr()
        lines = output.out.splitlines()
        assert (code, output.err, shorten(due) in lines[0]) == (0, "", True)
        assert f" on {name}" in lines[1]
        assert [node for node in wanted if node != name and node in output.out] == []
        last.kill()
        found = call(first, DECISIONS)
        assert found["channel"] == "gossip"
        assert {node["node"]: node["answered"] for node in found["nodes"]} == {
            node.name: node is not last for node in fleet.nodes
        }
        (problem,) = [node["problem"] for node in found["nodes"] if not node["answered"]]
        assert problem
        assert {row["node"] for row in found["decisions"]} == {node.name for node in fleet.nodes if node is not last}
        run(command)
        output = capsys.readouterr()
        assert [line for line in output.out.splitlines() if line.startswith(f"No answer from {last.name}: ")]


def test_a_cut_off_leader_steps_down_and_the_majority_goes_on(make_fleet, make_mesh):
    mesh = make_mesh(links=True, timeout=TIMEOUT)
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet)
    for _ in range(ROUNDS):
        mesh.cut(0)
        wait_until(lambda: fleet.leaders() == [fleet.nodes[1]], BOUND + SLACK, "the majority to elect")
        assert not (fleet.nodes[0].cluster() or {}).get("quorate")
        mesh.cut(0, up=True)
        wait_until(lambda: fleet.leaders() == [fleet.nodes[0]], BOUND + TIMEOUT + SLACK, "the cluster to heal")
    assert fleet.two_leaders_at() == []
    assert fleet.find_duplicates() == []


def test_a_node_with_a_certificate_of_another_ca_is_untrusted_and_leads_nothing(make_fleet, make_mesh, capsys):
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of)
    mesh.certificates.issue("node-a", ca=trustme.CA())
    fleet.start()
    wait_until(lambda: fleet.leaders() == [fleet.nodes[1]], 30, "the others to elect")

    def statuses():
        return [peer["status"] for peer in (fleet.nodes[1].cluster() or {}).get("peers", [])]

    wait_until(lambda: statuses() == ["untrusted", "agreed"], BOUND + SLACK, "the stranger to be seen as one")
    assert not (fleet.nodes[0].cluster() or {}).get("quorate")

    (mesh.certificates.directory / "node-c-cert.pem").unlink()
    fleet.nodes[2].send(signal.SIGKILL)
    fleet.nodes[2].wait(10)
    fleet.nodes[2].start()
    wait_until(lambda: "node-c-cert.pem" in (fleet.nodes[2].cluster() or {}).get("error", ""), 30, "the failed start")
    for node, cause in ((fleet.nodes[1], "is untrusted: [SSL"), (fleet.nodes[2], "node-c-cert.pem")):
        for words, code in ((["status"], 0), (["health", "--strict"], 1)):
            returned = run((*words, "--url", f"http://127.0.0.1:{node.port}"))
            said = "".join(capsys.readouterr())
            assert (returned, cause in said, "store" in said) == (code, True, False), said


def test_a_mesh_beside_a_lease_shows_the_fleet_and_its_edit_keeps_the_leader(make_fleet, make_mesh, tmp_path):
    mesh = make_mesh(2)

    def backend_of(i):
        keys = mesh.cluster_of(i).replace("  electLeader: true\n", "").replace("\n  ", "\n    ")
        lease = f"  backend: filesystem\n  filesystem:\n    path: {tmp_path / 'shared'}\n    ttl: 5\n"
        return f"{lease}  observability:\n  {keys}"

    fleet = make_fleet(2, backend_of=backend_of)
    fleet.start()
    fleet.wait_until_whole()

    def nodes(node):
        return call(node, "/fleet")["nodes"]

    def query():
        found = [nodes(node) for node in fleet.nodes]
        return all(len(both) == 2 and all(n["jobs"] is not None and n["node_stats"] for n in both) for both in found)

    wait_until(query, 60, "both nodes to show both")
    assert [node["node_name"] for node in nodes(fleet.nodes[1])] == ["node-b", "node-a"]
    leader = fleet.wait_for_leader(30)
    fence = leader.cluster()["lease"]["fence"]
    config = leader.config.read_text()
    leader.config.write_text(config[: config.index("  observability:")] + config[config.index("jobs:") :])
    leader.send(signal.SIGHUP)
    other = next(node for node in fleet.nodes if node is not leader)
    wait_until(lambda: any(n["status"] != "agreed" for n in nodes(other)[1:]), 60, "the other to miss it")
    wait_until(lambda: nodes(leader) == [], 60, "the mesh to be gone")
    assert leader.cluster()["is_leader"]
    assert leader.cluster()["lease"]["fence"] == fence
    assert "leadership lost" not in leader.log.read_text()


@pytest.mark.release
def test_an_edit_with_a_half_written_certificate_applies_once_it_is_complete(make_fleet, make_mesh):
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of)
    fleet.start()
    settle(fleet)
    leader, losses = fleet.nodes[0], count_losses(fleet)
    certificate = mesh.certificates.directory / f"{leader.name}-cert.pem"

    def reload():
        return call(leader, "/summary")["reload"]

    whole = certificate.read_bytes()
    certificate.write_bytes(whole[: len(whole) // 2])
    config = leader.config.read_text()
    leader.config.write_text(config.replace(f"interval: {INTERVAL:g}\n", "interval: 5\n"))
    leader.send(signal.SIGHUP)
    wait_until(lambda: not reload()["ok"], 60, "the edit to be refused")
    assert certificate.name in reload()["error"]
    expect_first_leads(fleet)
    assert count_losses(fleet) == losses
    assert "leadership lost" not in leader.log.read_text()
    certificate.write_bytes(whole)
    leader.send(signal.SIGHUP)
    wait_until(lambda: reload()["ok"], 60, "the edit to count")
    settle(fleet)


EVERY_THREE = (
    "  - name: three\n"
    "    command: 'echo \"$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    '    schedule: "*/3 * * * * * *"\n'
    "    clusterPolicy: Leader\n"
)


class Migration:
    """Three nodes whose cluster section is edited while they run."""

    def __init__(self, fleet, mesh):
        self.fleet, self.mesh = fleet, mesh
        self.names = {node.name: i for i, node in enumerate(fleet.nodes)}

    def edit(self, node, *, cluster=True, elects=False):
        """Edit the configuration just after an occurrence, to leave time before the next."""
        count = len(self.fleet.occurrences())
        text = node.config.read_text()
        head, tail = text[: text.index("cluster:")] if "cluster:" in text else text.split("jobs:")[0], text
        section = self.mesh.cluster_of(self.names[node.name])
        section = section if elects else section.replace("electLeader: true", "electLeader: false")
        own = f"cluster:\n  nodeName: {node.name}\n{section}" if cluster else ""
        node.config.write_text(f"{head}{own}jobs:{tail.split('jobs:')[1]}")
        if node.alive:
            wait_until(lambda: len(self.fleet.occurrences()) > count, 60, "an occurrence")
            node.send(signal.SIGHUP)

    def runs(self, more=2):
        """Wait for ``more`` further occurrences."""
        count = len({at for _, at, _ in self.fleet.occurrences()})
        wait_until(lambda: len({at for _, at, _ in self.fleet.occurrences()}) >= count + more, 60, "occurrences")

    def agreed(self):
        def all_agree():
            views = [node.cluster() for node in self.fleet.nodes]
            return all(v and [p["status"] for p in v.get("peers", [])] == ["agreed", "agreed"] for v in views)

        wait_until(all_agree, 60, "all to agree")

    def elected(self, count):
        def switched():
            return sum(bool((node.cluster() or {}).get("elect_leader")) for node in self.fleet.nodes) == count

        wait_until(switched, 60, f"{count} nodes to elect")


@pytest.mark.release
def test_one_node_becomes_a_cluster_and_one_node_again_and_no_occurrence_is_lost(make_fleet, make_mesh):
    mesh = make_mesh()
    fleet = make_fleet(backend_of=mesh.cluster_of, jobs=EVERY_THREE)
    first, *others = fleet.nodes
    way = Migration(fleet, mesh)
    way.edit(first, cluster=False)
    first.start()
    wait_until(lambda: fleet.occurrences(), 60, "the single node to run")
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


def count_losses(fleet):
    """Count the logged losses of leadership. A node that starts early may lead until a lower name joins."""

    def count(text):
        return [node.log.read_text().count(text) for node in fleet.nodes]

    def is_logged():
        terms = zip(count("this node is the leader"), count("leadership lost"), strict=True)
        return [begun - ended for begun, ended in terms] == [1, 0, 0]

    # GET /cluster shows a change before the log does.
    wait_until(is_logged, 30, "the logs to show that only the lowest name leads")
    return sum(count("leadership lost"))


THIN = "a b: ad ae bc bd"
"""An entry of thin-bridges.txt: the leaders, then the working links."""


@pytest.mark.endurance
def test_a_thin_bridge_gives_two_leaders_until_the_network_heals(make_fleet, make_mesh, repo):
    assert THIN in (repo / "plugins" / "cronstable-gossip" / "thin-bridges.txt").read_text().splitlines()
    leaders, _, links = THIN.partition(": ")
    whole = {frozenset("abcde".index(end) for end in link) for link in links.split()}
    mesh = make_mesh(5, links=True, timeout=TIMEOUT)
    fleet = make_fleet(5, backend_of=mesh.cluster_of)
    fleet.start()
    fleet.wait_until_whole()
    wait_until(lambda: fleet.leaders() == [fleet.nodes[0]], 60, "the lowest name to lead")
    for pair, link in mesh.links.items():
        link.up = frozenset(pair) in whole
    expected = [f"node-{letter}" for letter in leaders.split()]
    wait_until(lambda: [node.name for node in fleet.leaders()] == expected, 60, "those whom the list names to lead")
    broken = len(fleet.occurrences())
    wait_until(lambda: {o[0] for o in fleet.occurrences()[broken:]} >= set(expected), 30, "both of them to run the job")
    assert {o[0] for o in fleet.occurrences()[broken:]} == set(expected)
    for link in mesh.links.values():
        link.up = True
    wait_until(lambda: fleet.leaders() == [fleet.nodes[0]], 60, "one to lead again")
