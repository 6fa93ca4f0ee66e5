"""``failsWhen.outputContains`` fails a nightly job that prints an error and exits with 0."""

import json
from functools import partial

import pytest

from cronstable.api import Outcome, template_variables
from tests.daemons import REPORT, virtual
from tests.masks import delete_after_load
from tests.scenarios.flows import job
from tests.scenarios.runners import Runner, make_job
from tests.setups import SETUPS, OneMachine
from tests.terminal import fetch, type_in

TEXTS = {"outputContains": ["ERROR"]}
EXPORT = job("export", "0 8 * * *", captureStdout=True, failsWhen=TEXTS)
FIRST = "ERROR: shop 7 was left out"
NOISE = b"one more row\n" * 3000
LONG_OUTPUT = NOISE + f"{FIRST}\n".encode() + NOISE + b"ERROR: cannot open the summary: no such file\n"
"""Neither the saved lines nor the last ones have the first error."""


def make_site(setup, keys, **output):
    class Printing(setup):
        def script(self, process):
            for name, value in output.items():
                setattr(process, name, value)

    return Printing(EXPORT | keys)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_the_first_matching_line_is_the_error_on_every_node_and_after_a_restart(setup):
    async with make_site(setup, {"alert": REPORT, "saveLimit": 10}, stdout=LONG_OUTPUT).running() as site:
        await site.start_all()
        await site.wait_until(30)
        (alert,) = site.messages
        assert FIRST not in alert.record.stdout
        assert f"reason: wrote an error to stdout\nerror: {FIRST}\n" in template_variables(alert)["message"]
        await site.restart(await site.wait_for_leader())
        await site.wait_until(90)
        for node in site.running_nodes:
            for command in ("why export", "status", "audit --to-repair"):
                assert FIRST in (await type_in(node, command)).text, command


@pytest.mark.parametrize(
    ("keys", "output", "reason", "line"),
    [
        ({}, {"stdout": b"0 errors\n"}, None, None),
        ({"captureStdout": False}, {"stdout": b"ERROR\n"}, None, None),
        ({"saveLimit": 0}, {"stdout": b"an ERROR\n"}, "wrote an error to stdout", "an ERROR"),
        ({"maxLineLength": 5}, {"stdout": b"ERROR: too long\n"}, "wrote an error to stdout", "ERROR: too long"),
        ({}, {"stderr": b"warning\nan ERROR\n"}, "wrote an error to stderr", "an ERROR"),
        ({}, {"stderr": b"warning\n"}, "wrote to stderr", None),
        ({}, {"stdout": b"an ERROR\n", "exit_code": 3}, "exit 3", "an ERROR"),
        ({"successExitCodes": [3]}, {"stdout": b"ERROR", "exit_code": 3}, "wrote an error to stdout", "ERROR"),
        ({"skipExitCodes": [3]}, {"stdout": b"ERROR", "exit_code": 3}, "wrote an error to stdout", "ERROR"),
    ],
)
@virtual
async def test_all_captured_output_is_searched(keys, output, reason, line):
    async with make_site(OneMachine, keys, **output).running() as site:
        (node,) = await site.start_all()
        await site.wait_until(10)
        (row,) = node.get_rows("export")
        assert (row.outcome is Outcome.FAILURE, row.fail_text, row.error_line) == (reason is not None, reason, line)


@virtual
async def test_the_stored_line_has_no_secret_and_the_list_of_runs_has_no_output():
    keys = {"environment": [{"key": "DB_PASSWORD", "value": "hunter2-hunter2"}]}
    async with make_site(OneMachine, keys, stdout=b"ERROR: hunter2-hunter2 is wrong\n").running() as site:
        (node,) = await site.start_all()
        await site.wait_until(10)
        assert [row["errorLine"] for row in site.read_stream("runs/export")] == ["ERROR: [redacted] is wrong"]
        assert "is wrong" not in await fetch(node, "/jobs/export/runs")


@virtual
async def test_no_line_is_kept_while_a_secret_file_cannot_be_read(tmp_path):
    (tmp_path / "url").write_text("https://example.org/hunter2-hunter2\n")
    keys = {"onSuccess": {"report": {"webhook": {"url": {"fromFile": str(tmp_path / "url")}}}}}
    site = make_site(OneMachine, keys, stdout=b"ERROR: hunter2-hunter2 is wrong\n")
    delete_after_load(site, tmp_path / "url")
    async with site.running():
        await site.start_all()
        await site.wait_until(10)
        (row,) = site.read_stream("runs/export")
        assert row["outcome"] == "failure"
        assert "hunter2" not in json.dumps(row)


@pytest.mark.parametrize("setup", ["single local", "log shared"])
@virtual
async def test_the_daemon_that_adopts_a_run_finds_an_earlier_line_and_leaves_it_in_the_engine(fleet, engine):
    class Discarding(Runner):
        async def discard_output(self, handle):
            discarded.append(engine.runs[handle].occurrence.job)

    discarded = []
    engine.declare(parse=lambda keys: partial(Discarding, engine, keys))
    keys = {"captureStdout": True, "failsWhen": {"outputContains": ["begun"]}}
    async with fleet.running(make_job("plain"), **keys) as (first, *_):
        await fleet.wait_until(5)
        await first.stop()
        second = await fleet.start("a")
        await fleet.wait_until(60)
        assert [(row.fail_text, row.error_line) for row in await second.read_rows()] == [
            ("wrote an error to stdout", "begun")
        ]
        assert discarded == ["plain"]
