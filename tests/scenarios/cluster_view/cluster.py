"""Daemons that share their runs through a store or as peers."""

import anyio
import pytest

from cronstable.api import Outcome, RunKey, RunRecord, StartRun
from cronstable_daemon.engine.state.rules.records import encode_run
from tests.daemons import Fleet
from tests.scenarios.peers import Peer

SOURCES = pytest.mark.parametrize("source", ["store", "peers"])


class Member(Peer):
    @property
    def has_peers(self):
        return self.fleet.state is None

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if operation == "read" and self.fleet.hangs:
            await anyio.sleep_forever()

    @property
    def runs(self):
        return self.snapshot().cluster_runs

    async def start(self, job="j0"):
        """Start a run, and return its id."""
        return (await self.do(StartRun(job))).detail

    async def show(self, job="j0"):
        await self.runs.refresh()
        return self.runs.get_job(self.snapshot().jobs[job])

    async def read_output(self, run_id, node, *, saved=False):
        return [page async for page in self.runs.read_output("j0", run_id, node, 0, saved=saved)]


class Cluster(Fleet):
    """``behavior`` holds the attributes of each new process. ``hangs`` makes every read of the store hang."""

    node_class = Member
    hangs = False

    def script(self, process):
        vars(process).update(self.behavior)

    def add_old_row(self, outcome):
        """Store a row like a node that dies before its update."""
        now = self.clock.now().wall
        row = RunRecord(RunKey(f"old-{now}", "j0", int(now)), Outcome(outcome), 1, now, now, 0.0, node="old")
        self.add_record("runs/j0", encode_run(row, "old"))
        return row
