"""Tests which reports a whole daemon makes of the outcomes of its runs."""

import anyio
import pytest

from cronstable.api import CancelRun, StartRun
from cronstable.system.event_bus import SUBSCRIBER_QUEUE_LIMIT
from cronstable.testing.clock import until
from tests.daemons import REPORT, Fleet, make_job, virtual

pytestmark = pytest.mark.smoke

RETRY = {"maximumRetries": 1, "initialDelay": 5, "maximumDelay": 5, "backoffMultiplier": 1}
JOB = {"name": "job", "command": "true", "schedule": "* * * * *"}
JOB |= dict.fromkeys(("onFailure", "onPermanentFailure", "onSuccess"), REPORT)
FAILED = ["onFailure", "onPermanentFailure"]
RETRIED = JOB | {"onFailure": REPORT | {"retry": RETRY}}


def list_reports(fleet):
    """Return the event of each message, and the number of the run that it is about."""
    runs = [start.run_id for start in fleet.starts]
    return [(message.event, runs.index(message.record.key.run_id) + 1) for message in fleet.messages]


@virtual
async def test_each_outcome_has_its_events():
    async with Fleet(RETRIED, lasts=2.0).running() as fleet:
        fleet.failing.add("job")
        node = await fleet.start()
        await fleet.wait_until(30)
        fleet.failing.clear()
        await fleet.wait_until(121)
        await node.do(CancelRun("job"))
        await fleet.wait_until(130)
        assert [row.outcome for row in node.get_rows()] == ["failure", "failure", "success", "cancelled"]
        assert list_reports(fleet) == [("onFailure", 1), ("onFailure", 2), ("onPermanentFailure", 2), ("onSuccess", 3)]


@virtual
async def test_a_retry_that_is_given_up_is_a_permanent_failure():
    async with Fleet(RETRIED).running() as fleet:
        fleet.failing.add("job")
        node = await fleet.start()
        await fleet.wait_until(1)
        await node.reload(RETRIED | {"enabled": False})
        await fleet.wait_until(50)
        assert list_reports(fleet) == [("onFailure", 1), ("onPermanentFailure", 1)]


@pytest.mark.parametrize(
    ("code", "stops", "events"),
    [
        (0, True, ["onSuccess"]),
        (1, True, FAILED),
        (-9, True, FAILED),
        (-15, True, FAILED),
        (130, True, FAILED),
        (-15, False, FAILED),
    ],
)
@virtual
async def test_a_stopping_daemon_reports_also_the_runs_that_the_stop_signalled(code, stops, events):
    async with Fleet(JOB, lasts=5.0).running() as fleet:
        node = await fleet.start()
        await until(lambda: fleet.starts, within=10)
        fleet.starts[0].exit_code = code
        await (node.stop() if stops else fleet.wait_until(10))
        assert [message.event for message in fleet.messages] == events


@virtual
async def test_a_report_has_the_local_host_name():
    job = JOB | {"schedule": "0 * * * *", "sla": {"maxRuntimeSeconds": 1}, "onLate": REPORT}
    async with Fleet(job, lasts=150.0).running() as fleet:
        await fleet.start("host-1")
        await fleet.wait_until(155)
        assert [(each.event, each.host) for each in fleet.messages] == [("onLate", "host-1"), ("onSuccess", "host-1")]


@pytest.mark.slow
@virtual
async def test_counts_do_not_go_through_a_queue_that_can_drop() -> None:
    count = SUBSCRIBER_QUEUE_LIMIT + 10
    async with Fleet(make_job("a", "0 0 1 1 *"), lasts=1.0).running() as fleet:
        node = await fleet.start()
        for _ in range(count):
            await node.do(StartRun("a"))
        await anyio.sleep(10)
        assert node.snapshot().tally.jobs["a"].success == count
