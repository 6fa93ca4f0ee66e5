"""The run summaries that a node sends to its peers."""

from dataclasses import replace
from datetime import UTC

from cronstable_gossip.summaries import Summaries

from cronstable.api import HostSnapshot, Job, JobOptions, LastRun, Outcome, RunKey, RunRecord, Schedule
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost


class Node(FakeHost):
    """A host whose snapshot is given."""

    now: HostSnapshot

    def snapshot(self) -> HostSnapshot:
        return self.now


def test_skips_do_not_change_the_reported_last_run() -> None:
    async def scenario() -> None:
        host = Node(VirtualClock.of_loop())
        job = Job("a", "true", Schedule.parse("* * * * *", job_name="a", zone=UTC), JobOptions())
        failed = RunRecord(RunKey("r", "a", 60), Outcome.FAILURE, 3, 60.0, 61.0, 1.0)
        skips = tuple(RunRecord(RunKey("", "a", n), Outcome.SKIPPED, None, None, n, None) for n in range(120, 140))
        host.now = replace(
            FakeHost.snapshot(host), jobs={"a": job}, history={"a": skips}, last_runs={"a": LastRun(failed, failed)}
        )
        summaries = Summaries(host)
        summaries.update()
        (summary,) = summaries.render().values()
        assert isinstance(summary, dict)
        assert summary["last"] == {
            "outcome": "failure",
            "finished_at": "1970-01-01T00:01:01+00:00",
            "duration": 1.0,
            "exit_code": 3,
        }
        host.now = replace(host.now, history={"a": skips[1:]})
        before = summaries.version
        summaries.update()
        assert summaries.version == before

    run_virtual(scenario)
