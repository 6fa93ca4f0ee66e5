"""Follows "A production cluster" and "Daily tasks" with real daemons and a real PostgreSQL server.

Each machine is a directory and a port. Shell functions stand in for ``sudo``, ``useradd`` and ``systemctl``. The nodes
share the tests' Python environment. In ``make test-install``, node-a gets its own.
"""

import json
import os
import re
import sys
import threading
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import httpx
import pytest
import trustme

from tests.live.conftest import wait_until
from tests.live.test_postgres import Server
from tests.packaging.pages import REPO, read_blocks

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not Server.find(), reason=Server.MISSING)]

NODES = ("node-a", "node-b", "node-c")
STAND_INS = r"""
sudo() { [ "$1" != -u ] || shift 2; "$@"; }
useradd() { :; }
systemctl() {
  local unit=~/$NODE/etc/systemd/system/cronstable.service pid=~/$NODE/pid
  case $1 in
    enable) $(sed -n 's/^ExecStart=//p' $unit) >> ~/$NODE/log 2>&1 & echo $! > $pid ;;
    reload) MAINPID=$(cat $pid) bash -ec "$(sed -n 's/^ExecReload=//p' $unit)" ;;
    disable) kill $(cat $pid); wait $(cat $pid) ;;
  esac
}
"""


class Reader:
    """Types the blocks of both pages on the machines, and remembers the blocks that it has not typed."""

    def __init__(self, shell, home, ports, replacements):
        self._shell, self._home, self._replacements = shell, home, replacements
        self._ports = dict(zip((*NODES, "node-d"), ports, strict=True))
        self._blocks = read_blocks("docs/install/production.md") | read_blocks("docs/operations/daily-tasks.md")
        self.unused = {text for blocks in self._blocks.values() for text in blocks}
        shell.run(STAND_INS)

    def follow(self, heading, number=0, on="node-a", without=None):
        text = self._blocks[heading][number]
        self.unused.discard(text)
        if without:
            text = re.sub(f".*({without}).*", "", text)
        for old, new in self._replacements.items():
            text = text.replace(old, new)
        for node, port in {**self._ports, "localhost": self._ports[on]}.items():
            text = text.replace(f"{node}:8080", f"127.0.0.1:{port}")
        text = re.sub(r" /(opt|etc|usr/local)/", rf" ~/{on}/\1/", text)
        machine = f"export NODE={on} PORT={self._ports[on]} CRONSTABLE_URL=http://127.0.0.1:{self._ports[on]}"
        return self._shell.run(machine, f"PATH=~/{on}/usr/local/bin:$PATH", text)

    def install(self, node):
        self._shell.run(f"mkdir -p ~/{node}/{{etc,usr/local/bin,opt/cronstable/bin}}", f"cd {REPO}")
        if node == "node-a" and os.environ.get("CRONSTABLE_INSTALL_TESTS"):
            self.follow("Install", on=node)
        else:
            self._shell.run(f"ln -s {os.path.dirname(sys.executable)}/cronstable ~/{node}/opt/cronstable/bin/")
            self.follow("Install", on=node, without="-m venv|pip install")
        unit = self._home / node / "etc/systemd/system/cronstable.service"
        unit.write_text(re.sub(r"/(opt|etc)/", rf"{self._home}/{node}/\1/", unit.read_text()))
        self._shell.run("cd")

    def get(self, node, path):
        token = (self._home / "cronstable.d/secrets/token").read_text().strip()
        url = f"http://127.0.0.1:{self._ports[node]}{path}"
        return httpx.get(url, headers={"Authorization": f"Bearer {token}"}, trust_env=False).json()

    def find_leader(self, nodes=NODES):
        return next((node for node in nodes if self.get(node, "/cluster")["is_leader"]), None)


@pytest.fixture
def database(free_ports):
    """A server that asks all roles but ``postgres`` for a password, over TLS."""
    with closing(Server(*free_ports(1), ssl="on", ssl_cert_file="../tls", ssl_key_file="../tls")) as server:
        server.write_file("tls", trustme.CA().issue_cert("db").private_key_and_cert_chain_pem.bytes().decode())
        server.write_file("data/pg_hba.conf", "host all postgres all trust\nhostssl all all all scram-sha-256\n")
        server.start()
        yield server


@pytest.fixture
def chat(free_ports):
    """A webhook. ``subjects`` holds the first line of each message."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"]
            server.subjects.append(text.splitlines()[0])
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.subjects = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_a_new_user_sets_up_a_cluster_and_operates_it(shell, database, chat, free_ports, tmp_path):
    now = datetime.now(UTC)
    days = {f"2026-11-{30 - i}": f"{now - timedelta(days=1 + i):%F}" for i in range(3)}
    # The job must not fall due during the test.
    hour = 2 if now.hour > 3 else 12
    replacements = {
        "@db/": f"@127.0.0.1:{database.port}/",
        "https://chat.example.org": f"http://127.0.0.1:{chat.server_port}",
        "0.0.0.0:8080": "127.0.0.1:${PORT}",
        "  postgres: &database": "  nodeName: ${NODE}\n  postgres: &database",
        "root:cronstable": f"{os.getuid()}:{os.getgid()}",
        "-g cronstable": f"-g {os.getgid()}",
        "30 2 * * *": f"30 {hour} * * *",
        "2026-11-30T02": f"{days['2026-11-30']}T{hour:02}",
        "--from 2026-11-28 --to 2026-11-30": f"--from {days['2026-11-28']} --to {days['2026-11-30']}",
    }
    reader = Reader(shell, tmp_path, free_ports(4), replacements)
    shell.run(f"export PGHOST=127.0.0.1 PGPORT={database.port} PGUSER=postgres")

    reader.follow("Create the database")
    for node in NODES:
        reader.install(node)
    assert reader.follow("Write the configuration").endswith(": valid, 2 jobs\n")
    for node in NODES:
        reader.follow("Start", on=node)
    for node in NODES:
        assert re.search("(node-.|this node) leads", reader.follow("Check", on=node))
    assert reader.follow("Test the alert").count("exit 1") == 2
    reader.follow("Test the alert", 1)
    wait_until(lambda: len(chat.subjects) > 1, 60, "the recovery")

    def roll_out(job, command):
        for node in NODES:
            reader.follow("Roll out an edit", 1, on=node)
        wait_until(lambda: all(command in str(reader.get(node, f"/jobs/{job}")) for node in NODES), 60, "reloads")

    leader = reader.find_leader()
    follower = next(node for node in NODES if node != leader)
    # Three nights fail, and the edit mends the job.
    shell.run("sed -i 's/_AT\"$/&; false/' ~/cronstable.d/jobs.yaml")
    roll_out("export", "; false")
    for day in days.values():
        # A new cluster refuses until it has decided on its past.
        rerun = f"cronstable rerun export --scheduled-at {day}T{hour:02}:30:00Z --force --wait || true"
        wait_until(lambda rerun=rerun: ": failure" in shell.run(rerun), 60, "a failed night")
    shell.run("sed -i 's/; false$//' ~/cronstable.d/jobs.yaml")
    heading, change = reader.follow("Roll out an edit").splitlines()
    assert (heading, "now exporting" in change) == ("~ export", True)
    roll_out("export", "now exporting")
    assert reader.find_leader() == leader
    assert f"now exporting {days['2026-11-30']}" in reader.follow("Rerun last night's run", on=follower)
    reader.follow("Backfill a range", on=leader)
    assert reader.follow("Pause a job", on=follower).count("confirmed by the leader") == 2
    reader.follow("Rename a job", on=follower)
    runs = json.loads((tmp_path / "export-history.json").read_text())["runs"]
    assert [(run["node"], run["outcome"]) for run in runs] == [(leader, "success")] * 3 + [(leader, "failure")] * 3
    roll_out("export-orders", "now exporting")
    assert "drained node-a, which is idle" in reader.follow("Drain a node")

    reader.install("node-d")
    reader.follow("Start", on="node-d")
    assert "export-orders" in reader.follow("Add or remove a node")
    reader.follow("Add or remove a node", 1, on="node-d")

    reader.follow("Back up and restore the database")
    reader.follow("Back up and restore the database", 1)
    wait_until(reader.find_leader, 60, "a leader")
    shell.run("sed -i s/export-orders/export/ ~/cronstable.d/jobs.yaml")
    roll_out("export", "now exporting")
    assert reader.follow("Pause a job").count("confirmed by the leader") == 2
    assert len(reader.get("node-c", "/jobs/export/runs")["runs"]) == 6

    assert chat.subjects == [
        f"Cron job '{job}' {news}" for job in ("alert-test", "export") for news in ("is failing", "has recovered")
    ]
    assert not reader.unused
