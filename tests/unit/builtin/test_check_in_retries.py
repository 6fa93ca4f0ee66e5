"""Which failures of a check-in lead to a retry, and when the retries end."""

from datetime import UTC
from types import SimpleNamespace

import anyio
import pytest

from cronstable.api import HttpResponse, Job, JobOptions, LiveRun, RunKey
from cronstable.cron.expression import Schedule
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.check_ins.observer import CheckInSender
from cronstable_daemon.system.delivery_queue import DeliveryQueue

OPTIONS = JobOptions(raw={"monitor": {"url": {"value": "https://h/sesame"}}})
JOB = Job("a", "true", Schedule.parse("@daily", job_name="a", zone=UTC), OPTIONS)


@pytest.mark.parametrize(
    ("answers", "is_cluster", "tries"),
    [
        ([503, 429, TimeoutError("sesame"), OSError("sesame")], False, 5),
        ([404], False, 1),
        ([b"OK (rate limited)", b"OK (rate limited)\n", b"OK"], False, 3),
        ([b"OK (not found)"], False, 1),
        ([302], False, 1),
        pytest.param([503] * 9, True, 4, id="another node may run the next occurrence"),
        pytest.param([503] * 100, False, 65, id="an hour"),
    ],
)
def test_a_passing_failure_is_retried(answers, is_cluster, tries):
    sent = []

    async def request(method, url, **_):
        sent.append(url)
        answer = [*answers, 200][len(sent) - 1]
        if isinstance(answer, Exception):
            raise answer
        if isinstance(answer, bytes):
            return HttpResponse(200, {}, answer)
        return HttpResponse(answer, {}, b"")

    async def main():
        host = FakeHost(VirtualClock.of_loop(), http=SimpleNamespace(request=request))
        snapshot = SimpleNamespace(election_configured=is_cluster, next_fires={"a": host.clock.now().wall + 10})
        host.snapshot = lambda: snapshot
        async with anyio.create_task_group() as tasks:
            queue = DeliveryQueue("check-in", tasks=tasks, clock=host.clock, log=host.log, deadline=15)
            CheckInSender(queue, host).on_started(JOB, LiveRun(RunKey("0123456789abcdef", "a", 60), 4711, 100.0))
        return host.log_lines

    assert "sesame" not in str(run_virtual(main))
    assert (len(sent), len(set(sent))) == (tries, 1)
