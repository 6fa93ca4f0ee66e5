"""Runs a fan-in of six jobs in a pool of two, while the leader is stopped or killed in the middle."""

import json
import os
import signal
import time
from itertools import accumulate

import pytest
import yaml

from tests.integration.daemon import wait_until
from tests.live.backends import on_backends
from tests.live.fleet import STAMP

pytestmark = pytest.mark.integration

SCRIPT = """
echo start $CRONSTABLE_JOB_NAME $CRONSTABLE_NODE $$ >> events
while [ ! -e $CRONSTABLE_JOB_NAME.may-end ]; do sleep 0.05; done
echo end $CRONSTABLE_JOB_NAME $CRONSTABLE_NODE $$ >> events
"""


class FanIn:
    """Six exports and their report, which are due once. Each run lasts until the test lets it end."""

    def __init__(self, fleet, directory):
        self.directory, self.exports = directory, [f"{directory.name}-export-{n}" for n in range(6)]
        self.report = f"{directory.name}-report"
        directory.mkdir()
        (directory / "job.sh").write_text(SCRIPT)
        common = {"command": ["sh", "job.sh"], "workingDirectory": str(directory), "onUnfinishedClaim": "rerun"}
        schedule = time.strftime("%S %M %H * * * *", time.gmtime(time.time() + 3))
        jobs = [{"name": name, "schedule": schedule, "pool": "database", **common} for name in self.exports]
        jobs.append({"name": self.report, "after": self.exports, **common})
        for node in fleet.nodes:
            config = yaml.safe_load(node.config.read_text())
            config |= {"pools": {"database": {"limit": 2}}, "jobs": [config["jobs"][0], *jobs]}
            node.config.write_text(json.dumps(config))
            node.send(signal.SIGHUP)

    def read_events(self, kind=""):
        """Return [kind, job, node, process id] for each start and end, in order."""
        path = self.directory / "events"
        return (
            [line.split() for line in path.read_text().splitlines() if line.startswith(kind)] if path.exists() else []
        )

    def let_end(self, *jobs):
        for job in jobs:
            (self.directory / f"{job}.may-end").touch()

    def kill_run(self, job, node, pid):
        os.killpg(int(pid), signal.SIGKILL)
        with (self.directory / "events").open("a") as events:
            events.write(f"killed {job} {node} {pid}\n")


@on_backends(release=["postgres", "etcd"])
def test_a_fan_in_completes_once_through_a_stop_and_a_kill(make_fleet, backend, tmp_path):
    def run_fan_in(graph, number):
        wait_until(lambda: len(graph.read_events("start")) >= 2, 60, "the first two exports")
        graph.let_end(*(job for _, job, _, _ in graph.read_events("start")))
        wait_until(lambda: len(graph.read_events("start")) >= 4, 60, "the next two exports")
        leader, running = fleet.wait_for_leader(30), graph.read_events("start")[2:]
        leader.send(number)
        if number == signal.SIGKILL:
            # The machine is lost. A process that outlived its daemon would complete beside its rerun.
            leader.wait(10)
            for _, *run in running:
                graph.kill_run(*run)
        successor = fleet.wait_for_leader(60, other_than=leader)
        wait_until(
            lambda: any(node == successor.name for node, *_ in fleet.occurrences()[-1:]), 60, "a run of the next"
        )
        graph.let_end(*graph.exports, graph.report)
        wait_until(lambda: len(graph.read_events("end")) >= 7, 60, "the report")
        leader.wait(30)
        fleet.wait_for_next_run()
        events = graph.read_events()
        assert sorted(job for kind, job, *_ in events if kind == "end") == [*graph.exports, graph.report]
        assert [event[:3] for event in events[-2:]] == [
            [kind, graph.report, successor.name] for kind in ("start", "end")
        ]
        assert len(graph.read_events("start")) == 7 + len(graph.read_events("killed"))
        assert max(accumulate(1 if kind == "start" else -1 for kind, *_ in events)) == 2

    # PostgreSQL is also the state store, and etcd has only its claim log.
    fleet = make_fleet(
        2, backend_of=backend.section, jobs=STAMP + (backend.state if "postgres" in backend.state else "")
    )
    for number in (signal.SIGTERM, signal.SIGKILL):
        fleet.heal() if fleet.occurrences() else fleet.start()
        fleet.wait_until_whole(60)
        fleet.wait_for_next_run()
        graph = FanIn(fleet, tmp_path / number.name)
        try:
            run_fan_in(graph, number)
        finally:
            graph.let_end(*graph.exports, graph.report)
    fleet.expect_no_traceback()
