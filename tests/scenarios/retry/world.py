"""Daemons whose job fails and is retried."""

from dataclasses import replace

import anyio

from cronstable.api import StoreUnavailable
from cronstable.model.runs import Outcome
from cronstable.testing.memory import Point
from tests.daemons import DUE, REPORT, Fleet, Node

ALONE = {"state": "local"}
ELECTED = {"state": "shared", "election": "scripted"}
FENCED = {"state": "shared", "election": "claims"}


def job(schedule="0 8 * * *", *, retries=3, delay=60, **keys):
    retry = {"maximumRetries": retries, "initialDelay": delay, "maximumDelay": delay, "backoffMultiplier": 1}
    return {"name": "job", "command": "false", "schedule": schedule, "onFailure": {"retry": retry}, **keys}


def reported_job(schedule="0 8 * * *", *, retries=1, **keys):
    """Return a job that reports its permanent failure."""
    return job(schedule, retries=retries, onPermanentFailure=REPORT, **keys)


def count_cancelled(node):
    return sum(row.outcome is Outcome.CANCELLED for row in node.get_rows())


class SlowNode(Node):
    """A node whose appends take ``slow_state`` seconds in the state store and ``slow_claims`` in the claim log."""

    slow_state = slow_claims = 0.0
    refuses_retries = False

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if operation == "append":
            if self.refuses_retries and arguments[0].startswith("retries/"):
                raise StoreUnavailable("full")
            await anyio.sleep(self.slow_state)

    async def reach_election(self, point, operation):
        await super().reach_election(point, operation)
        if (point, operation) == (Point.BEFORE_COMMIT, "append"):
            await anyio.sleep(self.slow_claims)

    def view(self):
        view = super().view()
        return replace(view, is_leader=True, available=True) if self.fleet.leader == "all" else view


class World(Fleet):
    """Nodes whose job fails."""

    node_class = SlowNode

    def __init__(self, *jobs, **keys):
        super().__init__(*(jobs or [job()]), **keys)
        self.failing.add("job")

    async def start_until(self, second, names="a"):
        nodes = [await self.start(name) for name in names]
        await self.wait_until(second)
        return nodes

    @property
    def attempts(self):
        return [(start.node, round(start.when - DUE, 3), start.attempt) for start in self.starts]

    @property
    def story(self):
        """The reason, or else the kind, of each stored record of the job's retries."""
        return [record.get("reason", record["kind"]) for record in self.read_stream("retries/job")]

    @property
    def given_up(self):
        """The position in ``starts`` of each run that was reported as a permanent failure."""
        ids = [start.run_id for start in self.starts]
        return [ids.index(each.run_id) for each in self.reports]

    @property
    def reports(self):
        return [each.record.key for each in self.messages if each.event == "onPermanentFailure"]

    @property
    def numbers(self):
        """The node, the second of the occurrence and the attempt number of each start."""
        return [(start.node, start.at and start.at - DUE, start.attempt) for start in self.starts]

    def assert_one_sequence(self):
        assert {start.at for start in self.starts} == {DUE}
        assert len({start.env["CRONSTABLE_OCCURRENCE_ID"] for start in self.starts}) == 1
        assert {record["firstRunId"] for record in self.read_stream("retries/job")} == {self.starts[0].run_id}
