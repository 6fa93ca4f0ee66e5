"""What a log store gets of runs, and that it harms none."""

import anyio
import pytest

from cronstable.api import Outcome, StartRun
from cronstable.config import load
from cronstable_daemon.builtin.web.documents.metric_families import LOG_STORE_FAILING
from cronstable_daemon.builtin.web.documents.metric_samples import collect_daemon
from cronstable_daemon.engine.memory.log_stores import CLOSE_TIMEOUT, WRITE_TIMEOUT
from tests.daemons import DUE, Fleet, virtual
from tests.log_stores import Places, add_plugin
from tests.masks import delete_after_load
from tests.scenarios.runners import add_engine


class Printing(Fleet):
    """A nightly job whose processes have the attributes in ``behavior``."""

    def __init__(self, section=(), **keys):
        job = {"name": "job", "command": "true", "schedule": "0 3 * * *", "failsWhen": {"producesStderr": False}}
        super().__init__(job | keys, **({} if section is None else {"kept": dict(section)}))
        self.plugins, self.places = add_plugin("kept"), Places()
        self.behavior = {"stdout": b"out\n", "stderr": b"err\n"}

    def script(self, process):
        vars(process).update(self.behavior)


async def run(node, wait=2):
    run_id = (await node.do(StartRun("job"))).detail
    await anyio.sleep(wait)
    return run_id


def load_folder(folder, files, *sections):
    for name, text in files.items():
        (folder / name).write_text(text)
    return load(str(folder), plugins=add_plugin(*sections), environ={}, hostname="a", now=DUE)


JOBS = {
    "a.yaml": """
jobs:
  - {name: plain, command: "true", schedule: "@daily"}
  - {name: quiet, command: "true", schedule: "@daily", captureStdout: false}
  - {name: judged, command: "true", schedule: "@daily", failsWhen: {producesStdout: true}}
  - {name: small, command: "true", schedule: "@daily", captureStderr: false, saveLimit: 5}
  - {name: web, http: {url: "https://example.org"}, schedule: "@daily"}
""",
    "b.yaml": "defaults: {captureStdout: false}\njobs: [{name: inherits, command: 'true', schedule: '@daily'}]",
    "c.crontab": "0 3 * * * true\n",
}


def test_the_section_captures_stdout_unless_a_job_refuses_and_keeps_the_job_set_id(tmp_path):
    before = load_folder(tmp_path, JOBS, "kept")
    after = load_folder(tmp_path, {"z.yaml": "kept: {}"}, "kept")
    assert [job.name for job in after.config.jobs if not job.options.capture_stdout] == ["quiet", "inherits"]
    assert not any(job.options.capture_stdout for job in before.config.jobs)
    assert after.config.job_set_id == before.config.job_set_id
    assert before.findings == after.findings == ()


def test_two_log_stores_are_an_error(tmp_path):
    result = load_folder(tmp_path, {"a.yaml": "kept: {}", "b.yaml": "\nother: {}"}, "kept", "other")
    (finding,) = result.findings
    assert (result.config, finding.file[-6:], finding.line) == (None, "b.yaml", 2)
    assert finding.message == "`kept` is a log store too"


@pytest.mark.parametrize(
    ("keys", "texts", "outcome"),
    [
        ({}, ["out", "err"], Outcome.SUCCESS),
        ({"saveLimit": 0}, ["out", "err"], Outcome.SUCCESS),
        ({"captureStdout": False}, ["err"], Outcome.SUCCESS),
        ({"captureStderr": False}, ["out"], Outcome.SUCCESS),
        ({"failsWhen": {"producesStdout": True, "producesStderr": False}}, ["out", "err"], Outcome.FAILURE),
        ({"failsWhen": {"producesStdout": True, "producesStderr": False}, "captureStdout": True}, None, "failure"),
    ],
)
@virtual
async def test_a_nightly_run_is_stored_and_judged_as_without_the_store(keys, texts, outcome):
    async with Printing(**keys).running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        run_id = await run(node)
        assert place.get_texts(run_id) == (texts or ["out", "err"])
        assert (place.logs[run_id].is_complete, place.logs[run_id].started_at) == (True, int(fleet.starts[0].when))
        assert node.get_rows()[0].outcome == outcome


@virtual
async def test_secrets_are_masked_and_an_overlong_line_keeps_its_end():
    async with Printing({"token": {"value": "hunter22"}}, maxLineLength=20).running() as fleet:
        fleet.behavior = {"stdout": b"one hunter22\n" + b"x" * 21 + b"\ntwo\n" + b"y" * 30}
        run_id = await run(await fleet.start())
        first, last = (f"[.... {cut} bytes cut by maxLineLength ...] {20 * end}" for cut, end in ((1, "x"), (10, "y")))
        assert fleet.places["shared"].get_texts(run_id) == ["one [redacted]", first, "two", last]


@virtual
async def test_withheld_output_does_not_reach_the_store(tmp_path):
    (secret := tmp_path / "url").write_text("https://example.org/hunter22\n")
    async with Printing(onFailure={"report": {"webhook": {"url": {"fromFile": str(secret)}}}}).running() as fleet:
        delete_after_load(fleet, secret)
        node = await fleet.start()
        await run(node)
        assert b"out" in node.console
        assert fleet.places["shared"].logs == {}


@pytest.mark.parametrize(
    ("call", "fault", "problem"),
    [
        *((call, "raise", "the plugin raised RuntimeError") for call in ("enter", "open", "write", "ready", "close")),
        ("enter", "hang", "it has not started"),
        ("ready", "hang", "it does not keep up with the output"),
    ],
)
@virtual
async def test_a_broken_store_costs_no_run_and_is_named_until_it_works(call, fault, problem):
    async with Printing().running() as fleet:
        place = fleet.places["shared"]
        place.faults[call] = fault
        node = await fleet.start(wait=5)
        for wait in (1, WRITE_TIMEOUT - 1, 0):
            await run(node, wait + 0.05)
        assert [(row.outcome, row.stdout) for row in node.get_rows()] == [(Outcome.SUCCESS, "out\n")] * 3
        assert node.snapshot().output_faults == {"log-store": f"logs are not being saved: {problem}"}
        assert not node.logged("hunter22")
        place.faults.clear()
        await anyio.sleep(200)
        assert place.get_texts(await run(node)) == ["out", "err"]
        assert node.snapshot().output_faults == {}


@virtual
async def test_a_problem_that_the_store_reports_is_logged_once_and_has_a_metric():
    async with Printing().running() as fleet:
        node = await fleet.start()
        for problem, seconds, counts in [("full", 90, [1, 0]), (None, 6, [1, 1]), ("full", 6, [2, 1])]:
            fleet.places["shared"].problem = problem
            await anyio.sleep(seconds)
            assert [len(node.logged(text)) for text in ("not being saved: full", "saved again")] == counts
            assert (LOG_STORE_FAILING, (), bool(problem)) in collect_daemon(node.snapshot())


@virtual
async def test_a_reload_adds_changes_and_removes_the_store_while_runs_are_active():
    async with Printing(None).running() as fleet:
        node, runs, places = await fleet.start(), [], fleet.places
        fleet.behavior["lasts"] = 100
        for section in ({"kept": {"place": "old"}}, {"kept": {"place": "new"}}, {}):
            fleet.sections = section
            await node.reload()
            runs.append(await run(node))
        assert (places["old"].users, places["new"].users) == (1, 1)
        await anyio.sleep(100)
        assert (places["old"].users, places["new"].users) == (0, 0)
        assert [[*places[name].logs] for name in ("old", "new")] == [runs[:1], runs[1:2]]
        assert all(log.is_complete for place in places.values() for log in place.logs.values())
        assert [(row.outcome, row.stdout) for row in node.get_rows()] == [
            (Outcome.SUCCESS, text) for text in ("out\n", "out\n", None)
        ]


@virtual
async def test_a_run_that_is_older_than_the_store_gets_its_earlier_lines():
    async with Printing(None).running() as fleet:
        node = await fleet.start()
        fleet.behavior = {"stderr": b"first\nlast", "lasts": 10}
        run_id = await run(node)
        fleet.sections = {"kept": {}}
        await node.reload()
        await anyio.sleep(10)
        assert fleet.places["shared"].get_texts(run_id) == ["first", "last"]


@virtual
async def test_the_daemon_that_adopts_a_durable_run_stores_its_output():
    fleet = Printing()
    fleet.state, fleet.jobs = "local", [{"name": "job", "memory": {}, "schedule": "0 3 * * *"}]
    engine = add_engine(fleet)
    async with fleet.running():
        first = await fleet.start()
        run_id = await run(first, wait=10)
        first.kill()
        await fleet.start(wait=60)
        await engine.finish(*engine.runs, 0, b"done\n")
        await anyio.sleep(5)
        place = fleet.places["shared"]
        assert (place.get_texts(run_id), place.logs[run_id].is_complete) == (["done"], True)


@virtual
async def test_a_stop_waits_a_limited_time_for_the_store():
    async with Printing().running() as fleet:
        node, place = await fleet.start(), fleet.places["shared"]
        place.faults["leave"], fleet.behavior["lasts"] = "hang", 10
        run_id, began = await run(node, wait=1), anyio.current_time()
        await node.stop()
        assert anyio.current_time() - began == pytest.approx(9 + CLOSE_TIMEOUT, abs=0.5)
        assert (node.exit_code, place.users, place.logs[run_id].is_complete) == (0, 0, True)
        assert node.logged("did not save the last lines")
