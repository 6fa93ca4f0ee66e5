"""Which failures of a nightly job are retried: by their exit codes, and for output on stderr."""

import pytest

from cronstable.api import StartRun, template_variables
from cronstable.model.policies import read_retry_policy
from cronstable_daemon.engine.retry.rules.decisions import plan_retry
from cronstable_daemon.engine.retry.rules.edits import read_policy
from tests.daemons import REPORT, virtual
from tests.scenarios.retry.world import ALONE, ELECTED, FENCED, World, reported_job
from tests.terminal import type_in


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [ALONE, ELECTED, FENCED], ids=["alone", "elected", "fenced"])
@pytest.mark.parametrize(
    ("codes", "outcome"),
    [([24], "success"), ([23, 24], "success"), ([1, 0], "success"), ([2], "failure"), ([1, 2], "failure")],
)
@virtual
async def test_the_exit_code_decides_on_the_result_and_the_retry(setup, codes, outcome):
    class Exiting(World):
        def script(self, process):
            process.exit_code = codes[process.attempt]

    job = reported_job(retries=3, successExitCodes=[24])
    job["onFailure"]["retry"]["exceptExitCodes"] = [2]
    async with Exiting(job, **setup).running() as world:
        (node,) = await world.start_until(90)
        rows = node.get_rows()
        node.kill()
        await world.start_until(400)
    assert [row.exit_code for row in rows] == codes
    assert (len(world.starts), rows[-1].outcome.value) == (len(codes), outcome)
    assert world.given_up == ([len(codes) - 1] if outcome == "failure" else [])
    # A leader that finds only a row decides in the same way.
    offers = [plan_retry(row, "", read_retry_policy(job), "b") for row in rows]
    assert [offer is not None for offer in offers] == [code in (1, 23) for code in codes]


class Noisy(World):
    """The job writes to both streams, and exits with ``code``."""

    code = 0

    def script(self, process):
        process.exit_code, process.stdout, process.stderr = self.code, b"sent\n", b"INFO 40 invoices\n"


@pytest.mark.parametrize(
    ("keys", "code", "is_retried"),
    [
        ({}, 0, False),
        ({"successExitCodes": [24]}, 24, False),
        ({"failsWhen": {"nonzeroReturn": False}}, 3, False),
        ({"failsWhen": {"outputContains": ["ERROR"]}}, 0, False),
        ({}, 3, True),
        ({"failsWhen": {"producesStderr": True}}, 0, True),
        ({"failsWhen": {"outputContains": ["INFO"]}}, 0, True),
        ({"failsWhen": {"producesStdout": True}, "captureStdout": True}, 0, True),
        ({"failsWhen": {"always": True}}, 0, True),
    ],
)
@virtual
async def test_only_a_written_rule_retries_a_run_for_its_output(keys, code, is_retried):
    async with Noisy(reported_job(**keys), **ALONE).running() as world:
        world.code = code
        (node,) = await world.start_until(10)
        assert world.given_up == ([] if is_retried else [0])
        await world.wait_until(70)
        offer = plan_retry(node.get_rows()[0], "", read_policy(node.snapshot().jobs["job"]), "b")
    assert (len(world.starts), offer is not None) == (1 + is_retried, is_retried)


@pytest.mark.parametrize("section", ["defaults", "sharedDefaults"])
@virtual
async def test_the_rule_for_stderr_may_be_written_in_the_defaults_and_keeps_the_id(section):
    async with Noisy(reported_job(), **ALONE).running() as world:
        (node,) = await world.start_until(-1)
        job_set_id = node.snapshot().job_set_id
        world.sections = {section: {"failsWhen": {"producesStderr": True}}}
        await node.reload()
        await world.wait_until(70)
        assert (len(world.starts), node.snapshot().job_set_id) == (2, job_set_id)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [ALONE, FENCED], ids=["alone", "fenced"])
@virtual
async def test_a_note_on_stderr_alerts_at_once_and_no_catch_up_repeats_the_work(setup):
    async with Noisy(reported_job(alert=REPORT, onMissed="run-all"), **setup).running() as world:
        (node,) = await world.start_until(10)
        texts = [template_variables(each)["message"] for each in world.messages]
        assert len(texts) == 2
        texts += [(await type_in(node, command)).text for command in ("why job", "audit --to-repair")]
        assert "may have succeeded" in (await type_in(node, "rerun --to-repair --yes")).text
        node.kill()
        await world.start_until(200)
    assert len(world.starts) == 1
    for text in texts:
        assert "the work may be done" in text
        assert "`failsWhen: {producesStderr: false}`" in text


@virtual
async def test_a_manual_run_that_may_have_done_the_work_ends_the_waiting_retry():
    async with Noisy(reported_job(), **ALONE).running() as world:
        world.code = 3
        (node,) = await world.start_until(10)
        world.code = 0
        await node.do(StartRun("job"))
        await world.wait_until(200)
    assert (len(world.starts), world.given_up) == (2, [1])
