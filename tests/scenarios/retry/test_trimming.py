"""A trim keeps every waiting retry, and the stream stays short."""

import pytest

from cronstable.api import Outcome
from cronstable_daemon.engine.retry.rules.records import decode, list_open
from tests.daemons import DUE, REPORT, Fleet, virtual

RELEASED_TAIL = 64
"""The number of records that release 2.3 reads and keeps in a shared store."""


class Busy(Fleet):
    """Each node runs a failing job, and writes two retry records a second."""

    def __init__(self, **keys):
        retry = {"maximumRetries": 100, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
        job = {"name": "job", "command": "false", "schedule": "0 8 * * *", "clusterPolicy": "EveryNode"}
        super().__init__(job | {"onFailure": {"retry": retry}, "onPermanentFailure": REPORT}, at=DUE - 2, **keys)
        self.failing.add("job")

    def read_records(self):
        return [decode(row) for row in self.read_stream("retries/job")]

    def list_attempts(self, name):
        return [start.attempt for start in self.starts if start.node == name]


@pytest.mark.parametrize(("election", "is_killed"), [(None, True), ("lease", False)])
@virtual
async def test_the_retry_of_an_absent_node_outlasts_the_records_of_the_others(election, is_killed):
    async with Busy(state="shared", election=election).running() as fleet:
        absent, *_ = [await fleet.start(name) for name in "abc"]
        await fleet.wait_until(0.5)
        absent.kill() if is_killed else await absent.stop()
        for second in range(1, 60):
            await fleet.wait_until(second)
            records = fleet.read_records()
            assert "a" in [record.host for record in list_open(records[-RELEASED_TAIL:])]
            assert len(records) < 110
        await fleet.start("a", wait=0.5)
    assert fleet.list_attempts("a") == [0, 1]
    assert not fleet.messages


@virtual
async def test_more_retries_may_wait_than_the_stream_usually_keeps():
    async with Busy(state="shared").running() as fleet:
        absent, _ = [await fleet.start(name) for name in "ab"]
        await fleet.wait_until(0.5)
        await absent.stop()
        row = next(row for row in fleet.read_stream("retries/job") if row["host"] == "a")
        for number in range(70):
            fleet.add_record("retries/job", {**row, "host": f"n{number}", "firstRunId": f"{number}"})
        await fleet.wait_until(40)
        copies = [call for call in fleet.state_calls if call[1:3] == ("append", "retries/job") and b'"a"' in call[3]]
        assert len(copies) <= 2
        await fleet.start("a", wait=0.5)
        assert len({record.host for record in list_open(fleet.read_records())}) == 72
    assert fleet.list_attempts("a") == [0, 1]


@pytest.mark.parametrize(("is_collected", "days", "is_ended"), [(True, 8, 1), (False, 8, 0), (True, 6, 0)])
@virtual
async def test_the_retry_of_a_former_node_ends_with_a_report(is_collected, days, is_ended):
    async with Busy(state="shared", election="lease").running() as fleet:
        absent = await fleet.start("a")
        await fleet.wait_until(0.5)
        await absent.stop()
        if is_collected:
            del fleet.get_contents().streams["manifests/a"]
        await fleet.wait_until(days * 86400 + 60)
        node, _ = await fleet.start("b", wait=0), await fleet.start("c", wait=10)
        rows = await node.read_rows()
    assert [message.record.key.run_id for message in fleet.messages] == [fleet.starts[0].run_id] * is_ended
    assert [row.outcome for row in rows].count(Outcome.CANCELLED) == is_ended
    assert len(list_open(fleet.read_records())) == (not is_ended)
