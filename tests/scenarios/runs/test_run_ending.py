"""The steps at the end of a run are calls. The remaining observers work in any order."""

from random import Random

import pytest

from cronstable.testing.clock import run_virtual
from cronstable_daemon import assembly
from cronstable_daemon.engine.reporting.outbox import Outbox
from cronstable_daemon.engine.reporting.result_reporter import ResultReporter
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.state.history import RunHistory
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.seeded.draw import Mix, draw_plan
from tests.seeded.run import run_plan

RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 7, "maximumDelay": 7, "backoffMultiplier": 1}}


def job(name, **keys):
    return {"name": name, "command": "true", "schedule": "* * * * *", "onPermanentFailure": REPORT, **keys}


def reorder_observers(monkeypatch, reorder, original=assembly.list_observers):
    def list_observers(*parts):
        reorder(observers := original(*parts))
        return observers

    monkeypatch.setattr(assembly, "list_observers", list_observers)


async def play_a_crash_and_a_restart(election, state):
    jobs = [
        job("flaky", onFailure=RETRY | REPORT, pool="one"),
        job("doomed", onFailure=RETRY, alert=REPORT, pool="one"),
        job("child", after=["flaky"], onSuccess=REPORT),
        job("long", concurrencyPolicy="Forbid", onUnfinishedClaim="rerun", onFailure=REPORT),
        job("late", onMissed="run-all"),
    ]

    def script(process):
        process.exit_code = int(process.job == "doomed" or (process.job, process.attempt) == ("flaky", 0))
        process.lasts = 70 if (process.job, process.at, process.attempt) == ("long", DUE, 0) else 1

    async with Fleet(*jobs, election=election, state=state, pools={"one": {"limit": 1}}).running() as fleet:
        fleet.script = script
        node = await fleet.start()
        await fleet.wait_until(65)
        node.kill()
        node = await fleet.start()
        await fleet.wait_until(124)
        await node.stop()
        await fleet.wait_until(260)
        node = await fleet.start(wait=70)
        rows = [row for each in jobs for row in await node.read_rows(each["name"])]
    return (
        sorted((start.job, start.at, start.attempt) for start in fleet.starts),
        sorted((row.key.job, row.key.scheduled_at, row.key.attempt, row.outcome) for row in rows),
        sorted((each.job.name, each.record.key.scheduled_at, each.event) for each in fleet.messages),
    )


@pytest.mark.parametrize(("election", "state"), [(None, "local"), ("claims", "shared"), ("claims", None)])
def test_the_order_of_the_observers_changes_no_start_row_or_message(monkeypatch, election, state):
    expected = run_virtual(lambda: play_a_crash_and_a_restart(election, state))
    assert min(map(len, expected)) > 8
    # The reversal swaps every pair.
    for reorder in (list.reverse, Random(1).shuffle):
        reorder_observers(monkeypatch, reorder)
        assert run_virtual(lambda: play_a_crash_and_a_restart(election, state)) == expected


@pytest.mark.slow
@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["both", "log", "single"])
def test_the_promises_hold_under_faults_with_shuffled_observers(monkeypatch, setup):
    reorder_observers(monkeypatch, Random(setup).shuffle)
    plan = draw_plan(2, mix=Mix("graph", "faults", setup))
    assert [str(each) for each in run_plan(plan)[1] if not each.excuse] == []


@pytest.mark.parametrize(
    ("owner", "method", "action"),
    [
        (RunHistory, "store", "store the row"),
        (RetryManager, "plan", "plan the retry"),
        (ResultReporter, "report_result", "report the result"),
        (Outbox, "close_claim", "close the claim"),
    ],
)
@virtual
async def test_an_error_in_one_step_is_reported_and_the_other_steps_happen(monkeypatch, owner, method, action):
    def fail(*_, **__):
        monkeypatch.undo()
        raise RuntimeError("sesame")

    monkeypatch.setattr(owner, method, fail)
    async with Fleet(job("job", onFailure=RETRY | REPORT), election="claims", state="shared").running() as fleet:
        fleet.failing, fleet.expects_tracebacks = {"job"}, True
        await fleet.start()
        await fleet.wait_until(30)
    reasons = [each.record.fail_reason for each in fleet.messages if "internal" in each.record.fail_reason]
    assert reasons == [f"internal error in cronstable: cannot {action} (RuntimeError); the run's outcome was failure"]
    assert len(fleet.starts) == (1 if method == "plan" else 2)
    assert len(fleet.read_stream("runs/job")) == len(fleet.starts) - (method == "store")
    assert [each.event for each in fleet.messages].count("onPermanentFailure") == 1
