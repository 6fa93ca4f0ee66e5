"""Runs the YAML cases about start times on virtual time."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import anyio
import pytest
import yaml

from cronstable.api import Pause
from cronstable.testing.clock import run_virtual
from tests.case_files import CASES, read_case
from tests.daemons import DUE, Fleet

MIDNIGHT = DUE - DUE % 86_400


def wall_of(time: str) -> float:
    hours, minutes, seconds = (int(part) for part in time.split(":"))
    return MIDNIGHT + hours * 3600 + minutes * 60 + seconds


def starts(given: Mapping[str, Any]) -> list[float]:
    """Return the wall times at which the case's job starts."""
    job = {"name": "job", "command": "true", **given["job"]}
    fleet = Fleet(job, at=wall_of(given["daemon_started_at"]), state="local" if "onMissed" in job else None)

    async def scenario() -> None:
        async with fleet.running():
            end = anyio.current_time() + given["run_s"]
            node = await fleet.start(wait=0)
            for step in given["steps"]:
                await anyio.sleep(step["after_s"])
                fleet.clock.step_wall(step.get("step_clock", 0))
                if "pause_s" in step:
                    await node.do(Pause("job", fleet.clock.now().wall + step["pause_s"]))
            # An occurrence at the last instant still counts.
            await anyio.sleep_until(end + 0.001)

    run_virtual(scenario)
    return [start.when for start in fleet.starts]


def shown(instants: list[float]) -> list[str]:
    return [datetime.fromtimestamp(at, UTC).strftime("%H:%M:%S") for at in instants]


def more() -> list[Any]:
    found = [read_case(path) for path in sorted((CASES / "extra").glob("exec-*.yaml"))]
    return [pytest.param(case, id=case["id"]) for case in found if case["input"].get("how") == "clock"]


@pytest.mark.parametrize("case", more())
def test_a_job_starts_at_the_expected_times(case: Mapping[str, Any]) -> None:
    expected, found = case["expected"], starts(case["input"])
    if "starts" in expected:
        assert shown(found) == expected["starts"]
    assert expected.get("starts_at_least", 0) <= len(found) <= expected.get("starts_at_most", len(found))
    early = [at for at in found if at % 3600 > 1]
    assert len(early) <= expected.get("starts_before_the_next_slot_at_most", len(early))


def test_nothing_runs_at_the_start_of_the_daemon() -> None:
    case = yaml.safe_load((CASES / "exec-not-on-startup.yaml").read_text())
    found = starts({**case["input"], "steps": [], "run_s": 500})
    assert shown(found) == [case["expected"]["first_run_at"]]


@pytest.mark.slow
def test_occurrences_in_a_long_pause_are_not_caught_up() -> None:
    case = yaml.safe_load((CASES / "exec-resume-after-long-pause.yaml").read_text())
    days = 3 * 86_400
    pause = [{"after_s": 10, "pause_s": days}]
    found = starts({"job": case["input"]["job"], "daemon_started_at": "12:01:00", "steps": pause, "run_s": days + 300})
    assert len(found) == case["expected"]["catch_up_runs"] + 1
    assert shown(found) == ["12:05:00"]


def test_waking_from_suspend_causes_no_burst(caplog: pytest.LogCaptureFixture) -> None:
    case = yaml.safe_load((CASES / "exec-clock-jumps-forward.yaml").read_text())
    jump = [{"after_s": 10, "step_clock": 7200}]
    found = starts({"job": case["input"]["job"], "daemon_started_at": "12:03:10", "steps": jump, "run_s": 60})
    assert len(found) <= case["expected"]["runs_immediately_at_most"]
    assert any(record.levelname == "WARNING" for record in caplog.records)
