"""A run that is known to live is active, even after its timeout or after it was lost."""

from functools import partial

import anyio
import pytest

from cronstable.api import CancelRun, Outcome, RunEnd, RunnerUnavailable, StartRefused, template_variables
from tests.audits import ask
from tests.daemons import REPORT, virtual
from tests.scenarios.paging_site import PAGER, add_pager
from tests.scenarios.runners import Runner, list_reports, make_job

BACKUP = {"executionTimeout": 5, "killTimeout": 1, "concurrencyPolicy": "Forbid", "onUnfinishedClaim": "rerun"}


@pytest.fixture
def teach(engine):
    """Return a function that adds methods to the runner."""

    def teach(*methods, **declared):
        runner = type("Taught", (Runner,), {method.__name__: method for method in methods})
        engine.declare(interrupted_if_unknown=True, parse=lambda keys: partial(runner, engine, keys), **declared)

    return teach


async def is_run_alive(self, handle):
    return (await self.reach())[handle].end > self.engine.now()


async def cancel(self, handle, grace):
    """Accept the request, and end nothing."""
    await self.reach()


async def follow(self, handle, write, follow=Runner.follow):
    """Give the run up as lost if the engine is down."""
    await anyio.sleep(2)
    try:
        return await follow(self, handle, write)
    except RunnerUnavailable:
        return RunEnd(1, "its host is silent", lost=True)


def find_stuck(node):
    return get_runs(node).find_stuck(node.snapshot().jobs["job"], node.snapshot().at)


def get_runs(node):
    return node.snapshot().cluster_runs.get_job(node.snapshot().jobs["job"])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared"])
@virtual
async def test_a_run_that_cannot_be_ended_is_stuck_and_is_retried_only_after_its_end(fleet, engine, teach):
    teach(is_run_alive, cancel)
    job = make_job("job", "0,40", lasts=[400, 1], retry=True, alert=REPORT | {"onMissed": True}, **BACKUP)
    async with fleet.running(**job) as nodes:
        await fleet.wait_until(30)
        assert [each.record.skip_reason for each in fleet.messages] == ["stuck"]
        engine.delay = None
        await fleet.wait_until(90)
        engine.delay = 0.01
        await fleet.wait_until(395)
        for node in nodes:
            await node.snapshot().cluster_runs.refresh()
            assert "could not end the run" in find_stuck(node).skip_detail
            assert [run["handle"] for run in (await ask(node, "/runs"))["running"]] == [*engine.runs]
        await fleet.wait_until(410)
        assert [row.exit_code for row in nodes[0].get_rows() if row.key.run_id] == [-100, 0]
        assert not engine.has_overlap()


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared"])
@virtual
async def test_no_text_promises_that_a_cancel_ends_a_stuck_run(fleet, teach):
    teach(is_run_alive, cancel)
    async with fleet.running(**make_job("job", lasts=60, alert=REPORT | {"onMissed": True}, **BACKUP)) as nodes:
        await fleet.wait_until(30)
        assert "cronstable cancel" not in template_variables(fleet.messages[0])["message"]
        for node in nodes:
            assert "end it by hand" in (await node.do(CancelRun("job"))).cancelled.note


@pytest.mark.parametrize("setup", ["single"])
@virtual
async def test_a_run_that_cannot_be_ended_is_not_also_late(fleet, teach):
    teach(is_run_alive, cancel)
    limits = {"sla": {"maxRuntimeSeconds": 50}, "onLate": REPORT}
    async with fleet.running(**make_job("job", lasts=100, alert=REPORT, **limits, **BACKUP)):
        await fleet.wait_until(190)
        assert fleet.messages[0].record.skip_reason == "stuck"
        assert "onLate" not in [each.event for each in fleet.messages]


@pytest.mark.parametrize("setup", ["single"])
@virtual
async def test_without_on_missed_a_stuck_run_is_a_failure_and_only_silence_ends_the_wait(fleet, engine, teach):
    teach(is_run_alive, cancel)
    alert = {"onMissed": False, **REPORT}
    async with fleet.running(**make_job("job", lasts=900, retry=True, alert=alert, executionTimeout=5)) as (a,):
        await fleet.wait_until(50)
        assert [each.alert.kind for each in fleet.messages if each.alert] == ["failing"]
        engine.delay = None
        await fleet.wait_until(360)
        assert [row.fail_reason.partition(":")[0] for row in fleet.reports] == ["stuck", "stuck", "interrupted"]
        assert not a.snapshot().live


@pytest.mark.parametrize("setup", ["single"])
@pytest.mark.parametrize("has_ended", [False, True])
@virtual
async def test_a_run_is_not_given_up_while_its_output_arrives(fleet, engine, teach, has_ended):
    async def follow(self, handle, write):
        for _ in range(20):
            await write("stdout", b"more\n")
            await anyio.sleep(2)
        return RunEnd(duration=1 if has_ended else None)

    teach(follow, cancel, *[is_run_alive] * has_ended)
    async with fleet.running(**make_job("job", lasts=1, **BACKUP)):
        await fleet.wait_until(50)
        assert list_reports(fleet) == ([(0, 0, 0)] if has_ended else [(0, 0, None), (0, 0, -100)])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared"])
@pytest.mark.parametrize(
    ("event", "outcome"), [("end", "success"), ("cancel", "cancelled"), ("timeout", "failure"), ("stop", "unknown")]
)
@virtual
async def test_a_lost_run_is_active_again_once_its_engine_is_back(fleet, engine, teach, event, outcome):
    teach(follow, is_run_alive)
    keys = {"concurrencyPolicy": "Forbid", "executionTimeout": 50 if event == "timeout" else None}
    async with fleet.running(**make_job("job", "0,30", lasts=60, retry=True, **keys)) as (a, *_):
        await fleet.wait_until(1)
        engine.delay = None
        await fleet.wait_until(10)
        assert not get_runs(a).running
        engine.delay = 0.01
        await fleet.wait_until(40)
        assert len(get_runs(a).running) == 1
        if event == "cancel":
            await a.do(CancelRun("job"))
        elif event == "stop":
            with anyio.fail_after(5):
                await a.stop()
        await fleet.wait_until(70)
        assert [row.outcome for row in a.get_rows() if row.key.run_id] == [outcome]
        assert [run.exit_code for run in engine.list_runs()] == [143 if event in ("cancel", "timeout") else 0]
        assert list_reports(fleet) == [(0, 0, "interrupted: lost: its host is silent")]
        assert not a.snapshot().live


@pytest.mark.parametrize("setup", ["single"])
@pytest.mark.parametrize("outcome", [Outcome.SUCCESS, Outcome.CANCELLED])
@virtual
async def test_a_slow_start_learns_of_a_cancel_and_does_not_use_up_the_timeout(fleet, engine, teach, outcome):
    async def start(self, request, start=Runner.start):
        await anyio.sleep(7)
        if request.is_cancelled():
            raise StartRefused("it was cancelled")
        return await start(self, request)

    teach(start)
    async with fleet.running(**make_job("job", lasts=4, **BACKUP)) as (a,):
        await fleet.wait_until(2)
        if outcome is Outcome.CANCELLED:
            await a.do(CancelRun("job"))
        await fleet.wait_until(20)
        assert ([row.outcome for row in a.get_rows()], len(engine.runs)) == ([outcome], outcome is Outcome.SUCCESS)


@pytest.mark.parametrize("setup", ["log shared"])
@pytest.mark.parametrize(("lasts", "code"), [(55, 0), (900, -100)])
@virtual
async def test_a_slow_start_does_not_use_up_the_timeout_after_a_takeover(fleet, teach, lasts, code):
    async def start(self, request, start=Runner.start):
        await anyio.sleep(21)
        return await start(self, request)

    teach(start, enforces_timeout=True)
    async with fleet.running(**make_job("job", lasts=lasts, executionTimeout=60)) as (a, *_):
        await fleet.wait_until(25)
        await a.stop()
        await fleet.wait_until(100)
        assert list_reports(fleet) == [(0, 0, code)]


@pytest.mark.parametrize("setup", ["single local"])
@pytest.mark.parametrize(("end", "code"), [(RunEnd(timed_out=True), -100), (RunEnd(), 0), (RunEnd(lost=True), None)])
@virtual
async def test_output_is_discarded_once_a_known_end_is_stored(fleet, engine, teach, end, code):
    async def follow(self, handle, write):
        return end

    async def discard_output(self, handle):
        stored.extend(row.exit_code for row in await a.read_rows())
        raise ValueError("an error is ignored")

    stored = []
    teach(follow, discard_output)
    async with fleet.running(**make_job("job", executionTimeout=5)) as (a,):
        await fleet.wait_until(20)
        assert stored == ([] if end.lost else [code])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "single local", "log shared"])
@pytest.mark.parametrize("retries", [0, 2])
@pytest.mark.parametrize("lasts", [5, 60])
@virtual
async def test_a_late_success_ends_the_retries_of_its_repeat_and_releases_its_child(
    fleet, engine, teach, retries, lasts
):
    async def start(self, request, start=Runner.start):
        if self.engine.delay is None:
            raise StartRefused("no host answers")
        return await start(self, request)

    teach(start, follow, is_run_alive)
    job = make_job("job", lasts=lasts, onUnfinishedClaim="rerun")
    job["onFailure"] |= {"retry": {"maximumRetries": retries, "initialDelay": 30, "backoffMultiplier": 1}}
    child = {"name": "child", "after": ["job"], "command": "true", "failsWhen": {"producesStderr": False}}
    async with fleet.running(child, **job) as nodes:
        await fleet.wait_until(1)
        engine.delay = None
        await fleet.wait_until(20)
        engine.delay = 0.01
        await fleet.wait_until(150)
        assert [attempt for _, attempt, _ in list_reports(fleet)] == [0, 1]
        assert (len(engine.runs), len(fleet.starts)) == (1, 1)
        for node in nodes:
            assert (await ask(node, "/audit/to-repair"))["to_repair"] == 0


@pytest.mark.parametrize("setup", ["single local", "log shared"])
@virtual
async def test_a_lost_run_that_had_nothing_to_do_ends_its_alert_and_its_page(fleet, engine, teach, monkeypatch):
    teach(follow, is_run_alive)
    add_pager(fleet)
    monkeypatch.setenv("PAGER", "unused")
    job = make_job("job", lasts=5, exit_code=99, skipExitCodes=[99], alert=REPORT, onPermanentFailure=PAGER)
    async with fleet.running(**job) as (a, *_):
        await fleet.wait_until(1)
        engine.delay = None
        await fleet.wait_until(20)
        engine.delay = 0.01
        await fleet.wait_until(150)
        assert [row.skip_reason for row in await a.read_rows()] == ["nothing-to-do"]
        assert [each.alert.kind for each in fleet.messages if each.alert] == ["failing", "recovered"]
        assert (fleet.pages[0], set(fleet.pages[1:])) == (("job", "open"), {("job", "close")})


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single local", "shared", "log shared"])
@virtual
async def test_a_cancel_outlasts_its_daemon(fleet, engine, teach):
    teach(is_run_alive, cancel)
    async with fleet.running(**make_job("job", lasts=150, exit_code=143, retry=True, killTimeout=1)) as (a, *others):
        await fleet.wait_until(2)
        await a.do(CancelRun("job"))
        await fleet.wait_until(4)
        a.kill()
        node = others[0] if others else await fleet.start("a")
        await fleet.wait_until(140)
        assert find_stuck(node)
        await fleet.wait_until(170)
        assert ([row.outcome for row in node.get_rows()], len(engine.runs)) == ([Outcome.CANCELLED], 1)
