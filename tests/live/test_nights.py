"""Two nights of three real daemons on PostgreSQL. The leader is lost during the first, and no other job ever runs."""

import json
import os
import signal
import time

import pytest
import yaml

from tests.integration.daemon import wait_until
from tests.live.backends import open_backend
from tests.live.fleet import get

pytestmark = pytest.mark.integration

JOBS = ("export", "orders", "report")
LEAD_TIME = 8
"""The seconds from an edit to its night. A new claim log starts nothing in its first five."""
SCRIPT = """
echo $CRONSTABLE_JOB_NAME $$ >> starts
while [ ! -e may-end ]; do sleep 0.05; done
"""


class Nights:
    """The job of the production guide, and a parent with its child. Their runs last until the test lets them end."""

    def __init__(self, fleet, directory):
        self.fleet, self.directory, self.schedule = fleet, directory, []
        (directory / "job.sh").write_text(SCRIPT)

    def add_night(self):
        self.schedule.append(time.strftime("%S %M %H * * * *", time.gmtime(time.time() + LEAD_TIME)))
        slot = {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}
        jobs = [
            {"name": "export", "schedule": self.schedule, "onMissed": "run-once", "executionTimeout": "2h", **slot},
            {"name": "orders", "schedule": self.schedule},
            {"name": "report", "after": "orders"},
        ]
        defaults = {"command": ["sh", "job.sh"], "workingDirectory": str(self.directory)}
        for node in self.fleet.nodes:
            config = yaml.safe_load(node.config.read_text())
            node.config.write_text(json.dumps(config | {"jobs": [defaults | job for job in jobs]}))
            if node.alive:
                node.send(signal.SIGHUP)

    def list_starts(self):
        """Return the job and the process id of each start."""
        path = self.directory / "starts"
        return [line.split() for line in path.read_text().splitlines()] if path.exists() else []

    def let_end(self):
        (self.directory / "may-end").touch()


def wait_for_outcomes(node, **wanted):
    """Wait until the history of each job has exactly these outcomes, oldest first."""

    def read(job):
        _, body = get(node.port, f"/jobs/{job}/runs") or (0, b"{}")
        rows = sorted(json.loads(body).get("runs", []), key=lambda row: row["scheduled_at"])
        return [row.get("skip_reason") or row["outcome"] for row in rows]

    for job, outcomes in wanted.items():
        wait_until(lambda job=job, outcomes=outcomes: read(job) == outcomes, 90, f"{outcomes} of {job}")


@pytest.fixture
def nights(make_fleet, free_ports, tmp_path):
    """Provide the jobs, while the runs of their first night are going on."""
    with open_backend("postgres", tmp_path, free_ports) as backend:
        idle = '  - {name: idle, command: "true", schedule: "@manual"}\n'
        fleet = make_fleet(backend_of=backend.section, jobs=f"{idle}{backend.state}  slotTtlSeconds: 5\n")
        fleet.start()
        fleet.wait_until_whole(60)
        nights = Nights(fleet, tmp_path)
        try:
            nights.add_night()
            wait_until(lambda: len(nights.list_starts()) == 2, 60, "the runs of the first night")
            yield nights
        finally:
            nights.let_end()


def test_the_night_after_the_death_of_the_leader_is_whole(nights):
    leader = nights.fleet.wait_for_leader(30)
    leader.kill()
    for _, pid in nights.list_starts():
        os.killpg(int(pid), signal.SIGKILL)
    nights.let_end()
    successor = nights.fleet.wait_for_leader(60, other_than=leader)
    wait_for_outcomes(successor, export=["unknown"], orders=["unknown"], report=["not-admitted"])
    nights.add_night()
    second = {"export": ["unknown", "success"], "orders": ["unknown", "success"], "report": ["not-admitted", "success"]}
    wait_for_outcomes(successor, **second)
    assert sorted(job for job, _ in nights.list_starts()) == ["export", "export", "orders", "orders", "report"]


@pytest.mark.release
def test_both_nights_are_whole_if_the_leader_was_only_frozen(nights):
    leader = nights.fleet.wait_for_leader(30)
    leader.freeze()
    nights.let_end()
    successor = nights.fleet.wait_for_leader(60, other_than=leader)
    wait_for_outcomes(successor, export=["unknown"], report=["not-admitted"])
    leader.send(signal.SIGCONT)
    wait_for_outcomes(successor, **{job: ["success"] for job in JOBS})
    nights.add_night()
    wait_for_outcomes(successor, **{job: ["success", "success"] for job in JOBS})
    assert sorted(job for job, _ in nights.list_starts()) == sorted(2 * JOBS)
