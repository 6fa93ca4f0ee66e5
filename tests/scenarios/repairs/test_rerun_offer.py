"""After a bad night, `run JOB` offers the rerun on a terminal. A script starts a new run, and gets a warning."""

from unittest.mock import patch

import pytest

from cronstable_daemon.cli.remote import run
from tests.daemons import DUE, virtual
from tests.setups import OneMachine
from tests.terminal import type_in

JOBS = (
    {"name": "export", "command": "export", "schedule": "0 8 * * *"},
    {"name": "report", "command": "report", "after": "export"},
)
NIGHT = [("export", DUE), ("report", DUE)]
ENTER = None


@pytest.mark.parametrize(
    ("night", "line", "replies", "code", "starts", "words"),
    [
        ("failed", "run export", [ENTER], 0, NIGHT, "(failed: exit 1), and blocks 1 job. Rerun it instead?"),
        ("failed", "run export --wait", [True], 0, NIGHT, "report"),
        ("failed", "run export", [False], 0, [("export", None)], "does not repair"),
        ("failed", "run export --yes", [], 0, [("export", None)], "`cronstable rerun export --scheduled-at"),
        ("failed", "run report", [ENTER, ENTER], 1, [], "Rerun export instead?"),
        ("failed", "run report", [True], 0, NIGHT, "blocked"),
        ("failed", "run report", [False, True], 0, [("report", None)], "started report"),
        ("interrupted", "run export", [ENTER, ENTER], 1, [], "can do the work twice"),
        ("interrupted", "run export", [True], 0, NIGHT, "interrupted"),
        ("ok", "run export", [], 0, [("export", None)], "started export"),
    ],
)
@virtual
async def test_what_each_answer_starts(night, line, replies, code, starts, words):
    left, questions = list(replies), []

    def confirm(question, *, default, err):
        questions.append(question)
        reply = left.pop(0)
        return default if reply is ENTER else reply

    async with OneMachine(*JOBS, lasts=3).running() as site:
        site.failing = {"export"} if night == "failed" else set()
        node = await site.start()
        await site.wait_until(1)
        if night == "interrupted":
            node.kill(with_jobs=True)
            node = await site.start()
        await site.wait_until(60)
        site.failing.clear()
        site.starts.clear()
        with patch.object(run, "can_ask", return_value=True), patch("click.confirm", confirm):
            result = await type_in(node, line)
        await site.wait_until(90)
        said = "\n".join([*questions, result.text])
        started = [(each.job, DUE if each.at == DUE else None) for each in site.starts]
        assert (result.code, left, started, words in said) == (code, [], starts, True), said


@virtual
async def test_several_nights_are_repaired_in_their_order():
    async with OneMachine({**JOBS[0], "schedule": "0,1 8 * * *", "onMissed": "run-all"}, JOBS[1]).running() as site:
        site.failing = {"export"}
        node = await site.start()
        await site.wait_until(90)
        site.failing.clear()
        site.starts.clear()
        with patch.object(run, "can_ask", return_value=True), patch("click.confirm", return_value=True) as confirm:
            assert (await type_in(node, "run export")).code == 0
        assert "In all, 2 times are to repair" in confirm.call_args_list[0].args[0]
        assert [each.at - DUE for each in site.starts if each.job == "export"] == [0, 60]
