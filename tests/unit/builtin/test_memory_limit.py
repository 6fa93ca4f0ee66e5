"""When ``memoryLimit`` ends a run."""

from datetime import UTC
from types import SimpleNamespace

import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import LiveRun, RunKey
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.resources import memory_limit


@pytest.mark.parametrize(("samples", "ended_at"), [("+", []), ("++-++-+", []), ("+++", [0.04]), ("-+++", [0.24])])
def test_only_three_samples_in_a_row_end_a_run(monkeypatch, samples, ended_at):
    left, ends = iter(samples), []
    monkeypatch.setattr(memory_limit, "_find_exceeding", lambda *_: {"run": [7]} if next(left, "-") == "+" else {})
    monkeypatch.setattr(memory_limit, "os", SimpleNamespace(getsid=lambda pid: 7))

    async def main():
        clock = VirtualClock.of_loop()
        began = clock.now().boot
        context = SimpleNamespace(host=FakeHost(clock), fail_run=lambda *_: ends.append(clock.now().boot - began))
        job = Job("job", "true", Schedule("* * * * *", UTC), JobOptions(raw={"memoryLimit": "1MiB"}))
        async with memory_limit.observe(context) as observer:
            observer.on_started(job, LiveRun(RunKey("run", "job", 0), 7, 0.0))
            await clock.sleep(10)

    run_virtual(main)
    assert ends == pytest.approx(ended_at, abs=0.005)
