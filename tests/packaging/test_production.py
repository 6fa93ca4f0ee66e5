"""Follows "A production cluster", "Daily tasks" and "Repairs" with real daemons and a real PostgreSQL server."""

import json
import os
import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.integration.daemon import wait_until
from tests.packaging.machines import NODES, Reader
from tests.packaging.pages import DEBIAN_CERTIFICATE

pytestmark = pytest.mark.integration

PAGES = (
    "docs/install/production.md",
    "docs/install/by-hand.md",
    "docs/operations/daily-tasks.md",
    "docs/operations/repairs.md",
)


def test_a_new_user_sets_up_a_cluster_and_operates_it(shell, database, chat, free_ports, tmp_path):
    now = datetime.now(UTC)
    days = {f"2026-11-{30 - i}": f"{now - timedelta(days=1 + i):%F}" for i in range(3)}
    # The job must not fall due during the test.
    hour = 2 if now.hour > 3 else 12
    replacements = {
        "@db/": f"@127.0.0.1:{database.port}/",
        DEBIAN_CERTIFICATE: "~/server.pem",
        "/etc/cronstable.d/database.pem": '"${HOME}/${NODE}/etc/cronstable.d/database.pem"',
        "https://chat.example.org": f"http://127.0.0.1:{chat.server_port}",
        "*:8080": "127.0.0.1:${PORT}",
        "  postgres: &database": "  nodeName: ${NODE}\n  postgres: &database",
        "-g cronstable": f"-g {os.getgid()}",
        "ssh -t node-a ": "",
        "cronstable test-alert": "cronstable test-alert -c /etc/cronstable.d",
        "30 2 * * *": f"30 {hour} * * *",
        "2026-11-30T02": f"{days['2026-11-30']}T{hour:02}",
        "--from 2026-11-28 --to 2026-11-30": f"--from {days['2026-11-28']} --to {days['2026-11-30']}",
    }
    reader = Reader(shell, tmp_path, free_ports(4), replacements, PAGES)
    shell.run(f"export PGHOST=127.0.0.1 PGPORT={database.port} PGUSER=postgres")

    printed = reader.follow("Create the database")
    for node in NODES:
        reader.install(node)
    reader.write_site()
    (tmp_path / "site/cronstable.d/database.pem").write_text(printed)
    reader.follow("Deploy", without="ansible-playbook")
    for node in NODES:
        assert re.fullmatch(r".*: valid, 1 job\n", reader.copy_files(node))
        reader.follow("Start", on=node)
    reader.follow("Test the alert")
    assert "cronstable-test-alert" in chat.subjects[0]
    del chat.subjects[:], chat.texts[:]

    def roll_out(job, command):
        for node in NODES:
            reader.copy_files(node, validates=False)
            reader.follow("Apply an edit", on=node)
        wait_until(lambda: all(command in str(reader.get(node, f"/jobs/{job}")) for node in NODES), 60, "reloads")

    leader = reader.find_leader()
    follower = next(node for node in NODES if node != leader)
    # Three nights fail, and the edit mends the job.
    shell.run("sed -i 's/_AT\"$/&; false/' ~/site/cronstable.d/jobs.yaml")
    roll_out("export", "; false")
    for day in days.values():
        # A new cluster refuses until it has decided on its past.
        rerun = f"cronstable rerun export --scheduled-at {day}T{hour:02}:30:00Z --force --wait || true"
        wait_until(lambda rerun=rerun: ": failed" in shell.run(rerun), 60, "a failed night")
    shell.run("sed -i 's/; false$//' ~/site/cronstable.d/jobs.yaml")
    reader.follow("Roll out an edit", without="ansible-playbook")
    heading, change = shell.run("cronstable diff ~/site/cronstable.d || [ $? = 3 ]").splitlines()
    assert (heading, "now exporting" in change) == ("~ export", True)
    roll_out("export", "now exporting")
    assert reader.find_leader() == leader
    assert f"now exporting {days['2026-11-30']}" in reader.follow("Rerun last night's run", on=follower)
    reader.follow("Backfill a range", on=leader)
    grep = "grep -rq 'now exporting' ~/node-?/var/log/export && echo found || true"
    wait_until(lambda: "found" in shell.run(grep), 60, "a log file")
    assert reader.follow("Pause a job", on=follower).count("confirmed by the leader") == 2
    reader.follow("Rename a job", on=follower)
    roll_out("export-orders", "now exporting")
    runs = json.loads(shell.run("cronstable runs export-orders --json"))["runs"]
    assert [(run["node"], run["outcome"]) for run in runs] == [(leader, "success")] * 3 + [(leader, "failure")] * 3
    assert "drained node-a, which is idle" in reader.follow("Drain a node")

    reader.install("node-d")
    reader.copy_files("node-d")
    reader.follow("Start", on="node-d")
    assert "export-orders" in shell.run("cronstable status")
    shell.run("NODE=node-d systemctl disable")

    reader.follow("Back up and restore the database")
    reader.follow("Back up and restore the database", 1)
    wait_until(reader.find_leader, 60, "a leader")
    shell.run("sed -i s/export-orders/export/ ~/site/cronstable.d/jobs.yaml")
    roll_out("export", "now exporting")
    assert reader.follow("Pause a job").count("confirmed by the leader") == 2
    assert len(reader.get("node-c", "/jobs/export/runs")["runs"]) == 6

    assert chat.subjects == ["Cron job 'export' has failed", "Cron job 'export' has recovered"]
    assert f"http://{leader}:8080/#/jobs/" in chat.texts[0], "an alert links to the node that sends it"
    assert f"node {leader} became the leader" in "".join(chat.elections)
    assert not reader.unused
