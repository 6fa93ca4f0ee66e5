"""Data-driven cases that run one real process and check its record."""

import os
import signal
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

import anyio
import pytest
import yaml
from msgspec.structs import replace

from cronstable.model.job import Job
from cronstable.model.policies import FailsWhen
from cronstable.model.runs import RunKey, RunRecord
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from tests.commands import run_command

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

EXTRA = Path(__file__).parents[2] / "cases" / "extra"
OPTIONS = {
    "captureStdout": "capture_stdout",
    "captureStderr": "capture_stderr",
    "saveLimit": "save_limit",
    "maxLineLength": "max_line_length",
    "executionTimeout": "execution_timeout",
    "killTimeout": "kill_timeout",
    "user": "user",
    "group": "group",
}
FAILS = {
    "producesStdout": "produces_stdout",
    "producesStderr": "produces_stderr",
    "nonzeroReturn": "nonzero_return",
    "always": "always",
}
WAIT_TIMEOUT = 60.0
"""The default time limit of a case, in seconds."""

Run = Callable[[Mapping[str, Any]], Awaitable[RunRecord]]


def cases() -> list[Any]:
    found = [yaml.safe_load(path.read_text("utf-8")) for path in sorted(EXTRA.glob("exec-*.yaml"))]
    return [pytest.param(case, id=case["id"]) for case in found if case["input"].get("how") == "run"]


@pytest.fixture
def run_case(tools: RunTools, job_of: Callable[..., Job], tmp_path: Path) -> Run:
    """Run a case's job once, in a directory with the case's files. End the process named in its file ``pid``."""

    async def go(given: Mapping[str, Any]) -> RunRecord:
        for name, text in given.get("files", {}).items():
            (tmp_path / name).write_text(text)
        job = given["job"]
        options = {OPTIONS[key]: value for key, value in job.items() if key in OPTIONS}
        if "env_file" in job:
            options["env_file"] = str(tmp_path / job["env_file"])
        if "environment" in job:
            options["environment"] = tuple((entry["key"], entry["value"]) for entry in job["environment"])
        if "failsWhen" in job:
            options["fails_when"] = FailsWhen(**{FAILS[key]: value for key, value in job["failsWhen"].items()})
        configured_job = job_of(job["command"], working_directory=str(tmp_path), **options)
        request = RunRequest(RunKey("run", "job", 60), configured_job)
        try:
            return await run_command(replace(request, variables=job.get("variables", {})), tools)
        finally:
            if (tmp_path / "pid").exists():
                os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)

    return go


@pytest.mark.parametrize("case", cases())
async def test_run_matches_its_case(
    case: Mapping[str, Any], run_case: Run, running: Callable[[str], list[int]]
) -> None:
    expected = case["expected"]
    with anyio.fail_after(expected.get("within_s", WAIT_TIMEOUT)):
        record = await run_case(case["input"])
    out = record.stdout or ""
    assert record.outcome == expected["outcome"], record
    assert record.exit_code == expected.get("exit_code", record.exit_code)
    assert out == expected.get("stdout", out)
    assert expected.get("captured_contains", "") in out
    assert expected.get("reason_names", "") in (record.fail_reason or "")
    if expected.get("encodes"):
        assert out.encode()
    if "none_left" in expected:
        assert running(expected["none_left"]) == []
    if "lines" in expected:
        lines = out.splitlines()
        assert (len(lines), lines[1]) == (expected["lines"], expected["marker"])
        assert {len(line) for line in lines} == {expected["line_length"], len(expected["marker"])}
