"""Daemons that share a claim log, and their jobs."""

from collections import Counter

import anyio

from cronstable.model.lease import StoreUnavailable
from cronstable.testing.clock import until
from cronstable.testing.memory import Point
from cronstable_daemon.engine.claims.rules import records as claim_records
from tests.daemons import DUE, Fleet, Node

SECONDLY, MINUTELY, THRICE = "* * * * * * *", "0 * * * * * *", "0,20,40 * * * * * *"
RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 3, "maximumDelay": 3, "backoffMultiplier": 1}}


def job(schedule=SECONDLY, name="job", **keys):
    return {"name": name, "command": "true", "schedule": schedule, **keys}


RETRIED = job(MINUTELY, onFailure=RETRY)


class Member(Node):
    """A node whose lease store takes 2 ms per step and counts its calls."""

    def __init__(self, *arguments):
        self.calls, self.loses_answer, self.may_answer = Counter(), False, None
        self.refuses = lambda operation: False
        super().__init__(*arguments)

    def make_election(self, *arguments):
        self.election = super().make_election(*arguments)
        return self.election

    async def reach_election(self, point, operation):
        await anyio.sleep(0.002)
        self.calls[operation] += point is Point.BEFORE_COMMIT
        if self.election_down or self.is_dead or self.refuses(operation):
            raise StoreUnavailable("the store is away")
        if (operation, point) == ("append", Point.BEFORE_ANSWER) and self.loses_answer:
            self.loses_answer = False
            raise StoreUnavailable("the answer was lost", ambiguous=True)
        if (operation, point) == ("append", Point.AFTER_ANSWER) and self.may_answer is not None:
            await self.may_answer.wait()

    def decided(self, second, name="job"):
        record = self.get_decision(name, DUE + second)
        return record and (record.decision.verdict, record.decision.reason)

    async def rebuild_election(self):
        before = self.fleet.lease.last_fence
        self.fleet.sections["cluster"] = {"connectTimeout": 7}
        await self.reload()
        await until(lambda: self.fleet.lease.last_fence > before and self.leads, within=10)


class Cluster(Fleet):
    """Nodes that share one lease with a claim log. Times count from ``DUE``."""

    node_class = Member

    def __init__(self, *jobs, prepare=0.001, spawning=0.0, failing=(), at=DUE - 20.5, **options):
        super().__init__(*(jobs or [job()]), election="claims", at=at, **options)
        self.prepare, self.spawning, self.failing = prepare, spawning, set(failing)

    def script(self, process):
        process.spawning = self.spawning

    async def start_two(self):
        return await self.start("a"), await self.start("b")

    def times(self, name="job"):
        return [start.at - DUE for start in self.starts if start.job == name and start.at is not None]

    def places(self, name="job"):
        return [(start.node, start.at - DUE) for start in self.starts if start.job == name]

    def attempts(self):
        return [(start.node, start.attempt) for start in self.starts]

    def records(self):
        return [claim_records.decode(self.lease.records[number]) for number in sorted(self.lease.records)]

    def claims(self):
        return [(start.at - DUE, start.attempt) for record in self.records() for start in record.starts]

    def skips(self):
        return [skip.reason for record in self.records() for skip in record.skips]

    def assert_once_each(self, seconds):
        """Assert that the occurrences at ``seconds`` have started, and that none has started twice."""
        assert set(seconds) <= set(self.times())
        assert len(self.times()) == len(set(self.times()))
