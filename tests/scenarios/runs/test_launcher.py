"""Tests that an internal error affects only the run in which it occurs."""

import anyio
import pytest

from cronstable.model.events import RunFinished
from cronstable.model.policies import RetryPolicy
from cronstable.model.runs import Outcome
from cronstable.testing.clock import run_virtual
from cronstable_daemon.engine.state.run_lists import RunLists
from tests.daemons import DUE, REPORT, Fleet, virtual

pytestmark = pytest.mark.smoke


def make_fleet(**keys):
    """Return a fleet in which ``bad`` and ``good`` start together each minute, and run for ten seconds."""
    job = {"command": "true", "schedule": "* * * * *", "concurrencyPolicy": "Forbid"}
    fleet = Fleet(job | {"name": "bad"} | keys, job | {"name": "good"}, state="local", lasts=10.0)
    fleet.expects_tracebacks = True
    return fleet


def fail(*_):
    raise ZeroDivisionError("something secret")


def break_wait(process):
    """Make the daemon's first wait for the process raise after five seconds."""

    async def wait():
        del process.wait
        await anyio.sleep(5)
        fail()

    process.wait = wait


def list_tracebacks(node):
    return [record.getMessage() for record in node.log_records if record.exc_info]


@pytest.mark.parametrize(
    ("fault", "result", "prefix"),
    [(fail, (Outcome.FAILURE, 127, None), "launch failed: "), (break_wait, (Outcome.UNKNOWN, None, 5.0), "")],
)
def test_an_internal_error_fails_only_its_run_and_does_not_block_the_next(fault, result, prefix):
    async def scenario():
        async with make_fleet(captureStdout=False, captureStderr=False).running() as fleet:
            fleet.script = lambda process: (process.job, process.at) == ("bad", DUE) and fault(process)
            node = await fleet.start()
            await fleet.wait_until(30)
            (bad,), (good,) = node.get_rows("bad"), node.get_rows("good")
            assert (bad.outcome, bad.exit_code, bad.duration) == result
            assert bad.fail_reason == f"{prefix}internal error in cronstable: ZeroDivisionError"
            assert good.outcome is Outcome.SUCCESS
            assert [event.record.key.job for event in node.events if isinstance(event, RunFinished)] == ["bad", "good"]
            assert [len(fleet.read_stream(f"runs/{name}")) for name in ("bad", "good")] == [1, 1]
            assert not node.snapshot().live
            (logged,) = list_tracebacks(node)
            assert "job bad: the run failed with an internal error" in logged
            await fleet.wait_until(90)
            assert node.get_rows("bad")[1].outcome is Outcome.SUCCESS

    run_virtual(scenario)


@pytest.mark.parametrize("election", [None, "claims"])
@virtual
async def test_an_internal_error_during_a_start_is_reported_and_retried(election):
    retry = {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
    async with make_fleet(onFailure=REPORT | {"retry": retry}).running() as fleet:
        fleet.election = election
        fleet.script = lambda process: (process.job, process.attempt) == ("bad", 0) and fail()
        node = await fleet.start()
        await fleet.wait_until(50)
        assert [row.outcome for row in node.get_rows("bad")] == [Outcome.FAILURE, Outcome.SUCCESS]
        (message,) = fleet.messages
        assert message.record.fail_reason == "launch failed: internal error in cronstable: ZeroDivisionError"


def test_a_failing_observer_affects_neither_the_daemon_nor_other_observers(monkeypatch):
    """Listing a started process raises, and so does planning a retry. The check-ins are sent all the same."""
    retry = {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
    monkeypatch.setattr(RetryPolicy, "compute_delay", fail)
    monkeypatch.setattr(RunLists, "add", fail)

    async def scenario():
        async with make_fleet(
            onFailure={"retry": retry}, monitor={"url": {"value": "http://localhost/bad"}}
        ).running() as fleet:
            node = await fleet.start()
            fleet.failing = {"bad"}
            await fleet.wait_until(30)
            outcomes = [[row.outcome for row in node.get_rows(name)] for name in ("bad", "good")]
            assert outcomes == [[Outcome.FAILURE], [Outcome.SUCCESS]]
            assert [url.partition("?")[0].rpartition("/")[2] for url in fleet.requests] == ["start", "fail"]
            assert list_tracebacks(node) == [
                "job bad: a run observer failed",
                "job good: a run observer failed",
                f"job bad: cannot plan the retry of run {fleet.starts[0].run_id}",
            ]

    run_virtual(scenario)
