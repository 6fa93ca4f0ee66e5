"""``cronstable switch to-cron`` restores no line that another node runs."""

import pytest

from cronstable_daemon.system_cron.marks import MARK
from tests.unit.cli.crontab_import.machines import DEBIAN, SPOOL, as_root

pytestmark = as_root
ROOT, JOBS = f"{SPOOL}/root", "etc/cronstable.d/web1.root.yaml"
LINES = "@daily /backup\n@daily /bill\n"
CLUSTER = {"etc/cronstable.d/c.yaml": "cluster: {backend: filesystem, nodeName: web1, filesystem: {path: /srv}}\n"}


def join(server, keys, lines=LINES, job="bill"):
    """Leave cron, give a job these keys, and join a cluster."""
    server.import_into(DEBIAN | {ROOT: lines})
    server.leave_cron()
    name = f"name: web1.root.{job}\n"
    added = "".join(f"    {key}\n" for key in keys)
    server.write(CLUSTER | {JOBS: server.read(JOBS).replace(name, name + added)})


def list_active(server):
    return [line for line in server.read(ROOT).splitlines() if not line.startswith("#")]


@pytest.mark.parametrize(
    "keys",
    [
        ["clusterPolicy: Leader"],
        ["clusterPolicy: PreferLeader"],
        ["clusterPolicy: Leader", "enabled: false"],
        ["onNodes: [web2]"],
    ],
    ids=str,
)
def test_a_line_that_another_node_runs_stays_marked_until_the_last_server_leaves(server, keys):
    join(server, keys)
    done = server.go_back()
    assert (done.code, done.out, list_active(server)) == (1, "Put 1 line back into cron.\n", ["@daily /backup"])
    kept, to_do = done.err.splitlines()
    assert "stay marked: web1.root.bill;" in kept
    assert "`cronstable switch to-cron --all`" in kept
    assert "will miss web1.root.backup; delete" in to_do
    assert "cronstable status" in server.read(ROOT)
    assert (server.go_back("--all").code, server.read(ROOT)) == (0, LINES)


def test_without_a_cluster_every_line_returns_and_a_disabled_job_is_named(server):
    join(server, ["clusterPolicy: Leader", "enabled: false"])
    (server.folder / "c.yaml").unlink()
    done = server.go_back()
    assert (done.code, server.read(ROOT)) == (0, LINES)
    assert "disabled jobs again: web1.root.bill" in done.err


def test_of_equal_lines_only_that_of_the_job_stays(server):
    join(server, ["clusterPolicy: Leader"], "A=1\n@daily /bill\nA=2\n@daily /bill\n")
    server.go_back()
    assert list_active(server) == ["A=1", "A=2", "@daily /bill"]


def test_a_marked_line_with_another_time_stays_too(server):
    join(server, ["clusterPolicy: Leader"])
    server.write({ROOT: server.read(ROOT).replace("@daily /bill", "@hourly /bill")})
    assert (server.go_back().code, list_active(server)) == (1, ["@daily /backup"])


def test_a_line_that_is_active_already_is_named(server):
    join(server, ["clusterPolicy: Leader"])
    server.write({ROOT: LINES})
    done = server.go_back()
    assert (done.code, "other nodes run too: web1.root.bill;" in done.err) == (1, True)


def test_the_lines_stay_if_their_jobs_have_moved_to_another_server(server):
    join(server, [])
    server.write({JOBS: server.read(JOBS).replace("host: web1", "host: web3")})
    assert (server.go_back().code, list_active(server)) == (1, [])


def test_the_equal_lines_of_another_server_keep_nothing_from_cron(server):
    join(server, [])
    server.write({JOBS: server.read(JOBS).replace("web1", "web2")})
    assert (server.go_back().code, server.read(ROOT)) == (0, LINES)


def test_the_line_of_a_printed_job_that_follows_the_leader_stays(server):
    server.write(CLUSTER | {JOBS: server.print_all(DEBIAN | {ROOT: "@daily /bill\n"}).out})
    server.write({ROOT: f"{MARK}@daily /bill\n"})
    assert (server.go_back().code, list_active(server)) == (1, [])


@pytest.mark.parametrize("broken", [JOBS, *CLUSTER])
def test_a_broken_configuration_of_a_cluster_restores_nothing_unasked(server, broken):
    join(server, ["clusterPolicy: Leader"])
    server.write({broken: server.read(broken) + "[\n"})
    done = server.go_back()
    assert (done.code, list_active(server), "to-cron --all" in done.err) == (1, [], True)
    assert (server.go_back("--all").code, server.read(ROOT)) == (0, LINES)


def test_an_edited_line_stays_marked_if_its_job_fails_over_and_is_named_otherwise(server):
    join(server, ["clusterPolicy: Leader"])
    server.write({ROOT: server.read(ROOT).replace("/bill", "/bill --new").replace("@daily /backup", "@hourly /backup")})
    done = server.go_back()
    assert (done.code, list_active(server)) == (1, ["@hourly /backup"])
    assert f"cron now follows the edits of /{ROOT}, which web1.root.backup did not" in done.err


def test_the_last_server_names_the_jobs_whose_lines_are_on_another(server):
    join(server, [])
    keys = "command: a, schedule: '@daily', importedFrom: {host: web2, crontab: /etc/crontab, lineChecksum: a}"
    jobs = [f"{{name: {policy}, clusterPolicy: {policy}, {keys}}}" for policy in ("Leader", "EveryNode")]
    server.write({"etc/cronstable.d/web2.yaml": f"jobs: [{', '.join(jobs)}]"})
    done = server.go_back("--all")
    assert done.code == 0
    assert "cron runs Leader only after `cronstable switch to-cron --all` on web2" in done.err
