"""A runner can have a run without a known result counted as interrupted."""

import pytest

from cronstable.api import CancelRun, Outcome, RunEnd
from cronstable.messages.report_text import format_message
from tests.daemons import REPORT, virtual
from tests.scenarios.runners import RETRY, Runner, list_reports, make_job

UNCONFIRMED_END = "executionTimeout of 5 s expired; engine did not confirm the end, so the run may still be going"


@pytest.fixture
def ends(monkeypatch):
    """Return a list. ``follow`` returns its items before it returns real ends."""
    ends, follow = [], Runner.follow

    async def answer(self, handle, write):
        end = await follow(self, handle, write)
        return ends.pop(0) if ends else end

    monkeypatch.setattr(Runner, "follow", answer)
    return ends


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "single local", "log", "shared"])
@pytest.mark.parametrize("policy", ["skip", "rerun"])
@virtual
async def test_an_interrupted_end_is_not_retried_and_is_repeated_on_request(fleet, engine, ends, policy):
    ends.append(RunEnd(0, "it was evicted", interrupted=True))
    job = make_job("job", lasts=2, retry=True, onUnfinishedClaim=policy, onPermanentFailure=REPORT)
    async with fleet.running(**job):
        await fleet.wait_until(30)
        first = (0, 0, "interrupted: it was evicted")
        assert list_reports(fleet) == [first, (0, 1, 0) if policy == "rerun" else first]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared"])
@virtual
async def test_the_late_result_of_a_lost_run_corrects_its_row_and_releases_its_child(fleet, engine, ends):
    engine.declare(interrupted_if_unknown=True)
    ends += [RunEnd(1, "its host is silent", lost=True)] * 8
    child = {"name": "child", "after": ["job"], "command": "true"}
    async with fleet.running(child, **make_job("job", lasts=2, retry=True)) as (a, *_):
        await fleet.wait_until(8)
        assert not fleet.starts
        await fleet.wait_until(30)
        assert list_reports(fleet) == [(0, 0, "interrupted: lost: its host is silent")]
        assert ([row.outcome for row in a.get_rows()], len(fleet.starts)) == ([Outcome.SUCCESS], 1)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize(("end", "code"), [(RunEnd(0, duration=4), 0), (RunEnd(0), -100)])
@virtual
async def test_an_unconfirmed_timeout_is_interrupted_until_the_engine_answers(fleet, engine, ends, end, code):
    engine.declare(interrupted_if_unknown=True)
    async with fleet.running(**make_job("job", lasts=99, retry=True, executionTimeout=5, killTimeout=1)) as (a, _):
        await fleet.wait_until(2)
        engine.delay = None
        await fleet.wait_until(20)
        ends.append(end)
        engine.delay = 0.01
        await fleet.wait_until(30)
        assert list_reports(fleet) == [(0, 0, f"interrupted: {UNCONFIRMED_END}")]
        assert ([row.exit_code for row in a.get_rows()], len(engine.runs)) == ([code], 1)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "single local", "log", "shared"])
@pytest.mark.parametrize("policy", ["skip", "rerun"])
@virtual
async def test_an_unconfirmed_start_is_interrupted(fleet, engine, policy):
    engine.declare(interrupted_if_unknown=True)
    engine.delay = None
    async with fleet.running(**make_job("job", lasts=1, retry=True, onUnfinishedClaim=policy)):
        await fleet.wait_until(4.5)
        engine.delay = 0.01
        await fleet.wait_until(40)
        reason = "interrupted: engine did not confirm the start (the engine is down); the run may have started"
        assert list_reports(fleet) == [(0, 0, reason)] + [(0, 1, 0)] * (policy == "rerun")


@pytest.mark.parametrize("setup", ["single"])
@pytest.mark.parametrize("outcome", [Outcome.FAILURE, Outcome.CANCELLED])
@virtual
async def test_a_timeout_or_a_cancel_reaches_the_engine_after_a_long_outage(fleet, engine, outcome):
    async with fleet.running(**make_job("job", lasts=900, executionTimeout=5)) as (a,):
        await fleet.wait_until(2)
        engine.delay = None
        if outcome is Outcome.CANCELLED:
            await a.do(CancelRun("job"))
        await fleet.wait_until(100)
        engine.delay = 0.01
        await fleet.wait_until(103)
        assert ([row.outcome for row in a.get_rows()], engine.list_runs()[0].exit_code) == ([outcome], 143)


@pytest.mark.parametrize("setup", ["single"])
@virtual
async def test_missing_output_is_marked_for_searches_and_is_not_the_error_of_an_alert(fleet, engine, ends):
    ends.append(RunEnd(1, missing_output="it was rotated"))
    async with fleet.running(**make_job("job", lasts=2, captureStdout=False)) as (a,):
        await fleet.wait_until(1)
        (live,) = a.snapshot().live["job"]
        cuts = [line.cut_reason async for line in a.host.output(live.key.run_id)]
        assert cuts == ["output may be missing: it was rotated"]
        await fleet.wait_until(5)
        (report,) = fleet.messages
        text = format_message(report, "exit 1", None, report.record.stderr)
        assert (text.count("it was rotated"), "error:" in text) == (1, False)


@pytest.mark.parametrize("setup", ["single"])
@pytest.mark.parametrize("cause", ["timeout", "cancel"])
@virtual
async def test_a_lost_run_that_was_only_cut_off_is_still_ended(fleet, engine, monkeypatch, cause):
    async def lose(self, handle, write):
        await fleet.wait_until(5)
        monkeypatch.setattr(Runner, "follow", follow)
        return RunEnd(1, "its host is silent", lost=True)

    follow = Runner.follow
    monkeypatch.setattr(Runner, "follow", lose)
    engine.declare(interrupted_if_unknown=True)
    async with fleet.running(**make_job("job", lasts=900, executionTimeout=20)) as (a,):
        await fleet.wait_until(2)
        engine.delay = None
        if cause == "cancel":
            await a.do(CancelRun("job"))
        await fleet.wait_until(10)
        engine.delay = 0.01
        await fleet.wait_until(25)
        outcome = Outcome.CANCELLED if cause == "cancel" else Outcome.FAILURE
        assert ([row.outcome for row in a.get_rows()], engine.list_runs()[0].exit_code) == ([outcome], 143)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared"])
@virtual
async def test_the_late_success_of_a_lost_run_ends_its_alert(fleet, engine, ends):
    engine.declare(interrupted_if_unknown=True)
    ends += [RunEnd(1, "its host is silent", lost=True)] * 8
    async with fleet.running(**make_job("job", lasts=2, alert=REPORT)):
        await fleet.wait_until(30)
        assert [each.alert.kind for each in fleet.messages if each.alert] == ["failing", "recovered"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log"])
@pytest.mark.parametrize(("cause", "attempts"), [("command", 1), ("outage", 3), ("loss", 3)])
@virtual
async def test_only_an_exit_code_of_the_command_stops_the_retries(fleet, engine, ends, cause, attempts):
    engine.delay = None if cause == "outage" else 0.01
    ends += [RunEnd(127, lost=True)] * 100 * (cause == "loss")
    on_failure = REPORT | {"retry": RETRY["retry"] | {"exceptExitCodes": [127]}}
    async with fleet.running(**make_job("job", lasts=1, exit_code=127, onFailure=on_failure)):
        await fleet.wait_until(30)
        assert list_reports(fleet) == [(0, attempt, 127) for attempt in range(attempts)]
