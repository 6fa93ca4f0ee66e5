"""Starts three daemons whose jobs use four runners. Kill the leader, and the next one takes over its remote runs.

Run it with ``make demo-runners``. The keys, ``DEMO_SCRIPT`` and ``DEMO_PORT`` work as in demo.py. ``wait run`` waits
until each durable job has started, and ``wait takeover`` until each has finished a run that was taken over.
"""

import argparse
import signal
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from typing import Any

from demo import KEYS, Demo, Screen, run_demo
from engines import Engines
from fleet import Fleet, Node

SCRIPT = "wait run; kill; wait takeover; restart; wait run; term; wait takeover; quit"
"""The default script when there is no terminal."""
DURABLE_RUNNERS = ("kubernetesJob", "celery")
HELP = """\
  k  kill -9 the leader        the next leader follows its Kubernetes Jobs and Celery tasks to their ends
  t  SIGTERM the leader        it leaves those runs to the next leader and exits
  s  SIGSTOP the leader        like a frozen machine: the takeover waits for the lease to expire
  c  SIGCONT frozen nodes
  r  restart dead nodes
  q  quit: stop the daemons and servers, and remove the directory"""


class RunnerFleet(Fleet):
    """Three nodes with the jobs of ``Engines``."""

    store: Engines

    def _make_store(self, backend: str, names: list[str], *, spread: bool) -> Engines:
        return Engines(self.directory)

    def _render_jobs(self) -> str:
        return self.store.render_jobs()


class RunnerDemo(Demo):
    """Prints the starts, takeovers and ends that the leader's API shows."""

    keys = KEYS
    _help = HELP

    def __init__(self, fleet: RunnerFleet, screen: Screen) -> None:
        super().__init__(fleet, screen)
        self._engines = fleet.store
        self._durable_jobs: set[str] = set()
        self._owners: dict[str, str] = {}  # by run id, the node on which an active run was last seen
        self._ended: set[str] = set()
        self._started_jobs: set[str] = set()  # since the last signal to a leader
        self._taken_over_jobs: set[str] = set()  # the same, for runs that ended after a takeover
        self._taken_over: set[str] = set()

    def _show_legend(self) -> None:
        for runner, text in self._engines.describe().items():
            self._screen.show(f"  {runner:<14} {text}")

    def poll(self) -> None:
        """Poll the leader and print the changes."""
        self._poll_leader()
        for node in self._fleet.nodes:
            if node.name == self._leader:
                for job in node.get("/jobs") or ():
                    self._poll_job(node, job)

    def _poll_job(self, leader: Node, job: dict[str, Any]) -> None:
        if job.get("runner") in DURABLE_RUNNERS:
            self._durable_jobs.add(job["name"])
            for run in job.get("running_on", ()):
                if run["node"] == leader.name and "handle" in run:
                    self._track_owner(job, run)
        if job["last_run"] and job["last_run"].get("run_id") not in self._ended:
            history = leader.get(f"/jobs/{job['name']}/runs?limit=10") or {"runs": []}
            for run in reversed(history["runs"]):
                if run["run_id"] and run["run_id"] not in self._ended:
                    self._show_end(job, run)

    def _track_owner(self, job: dict[str, Any], run: dict[str, Any]) -> None:
        before, self._owners[run["run_id"]] = self._owners.get(run["run_id"]), run["node"]
        if before is None:
            self._started_jobs.add(job["name"])
            self._show_event(job, run, "running")
        elif before != run["node"]:
            self._taken_over.add(run["run_id"])
            self._screen.announce(f"TAKEOVER {before} -> {run['node']}: {job['runner']} {run.get('handle', '')}")

    def _show_end(self, job: dict[str, Any], run: dict[str, Any]) -> None:
        if run["run_id"] in self._owners:
            self._track_owner(job, run)  # the takeover and the end may fall between two polls
        if run["run_id"] in self._taken_over:
            self._taken_over_jobs.add(job["name"])
        self._ended.add(run["run_id"])
        self._show_event(job, run, run["outcome"])

    def _show_event(self, job: dict[str, Any], run: dict[str, Any], event: str) -> None:
        runner, detail = job.get("runner", "command"), run.get("fail_text") or run.get("handle", "")
        line = f"{datetime.now(UTC):%H:%M:%S}  {run['node']}  {event:<8} {runner:<14} {job['name']:<15} {detail}"
        self._screen.show(line.rstrip())

    def _signal_leader(self, number: signal.Signals) -> None:
        self._started_jobs.clear()
        self._taken_over_jobs.clear()
        super()._signal_leader(number)

    def _list_conditions(self) -> dict[str, Callable[[], bool]]:
        return super()._list_conditions() | {
            "run": lambda: bool(self._durable_jobs) and self._started_jobs == self._durable_jobs,
            "takeover": lambda: bool(self._durable_jobs) and self._taken_over_jobs == self._durable_jobs,
        }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keep", action="store_true", help="leave the directory with configs and logs behind")
    sys.exit(run_demo(partial(RunnerFleet, backend="filesystem"), RunnerDemo, SCRIPT, keep=parser.parse_args().keep))
