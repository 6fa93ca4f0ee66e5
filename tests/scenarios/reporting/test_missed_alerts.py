"""Missed runs are counted, and are failures unless ``alert.onMissed`` is false."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cronstable.api import Outcome, Pause, RunKey, RunRecord, template_variables
from cronstable.model.job import JobOptions
from cronstable.model.job_names import JobNames
from cronstable.model.policies import AlertPolicy
from cronstable.testing.clock import VirtualClock
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.reporting.metrics import MetricsCollector
from cronstable_daemon.engine.reporting.rules.alerts import Incident, MissedRow, add_missed
from cronstable_daemon.engine.state.rules.records import decode, encode
from tests.daemons import DUE, REPORT, Fleet, virtual

YEAR = 365 * 86_400


def make_job(**alert):
    hooks = dict.fromkeys(("onFailure", "onPermanentFailure"), REPORT)
    return {"name": "job", "command": "true", "schedule": "*/10 * * * *", "alert": {**REPORT, **alert}, **hooks}


async def miss_five_runs(fleet):
    """Stop the only daemon after the run at ``DUE``, and start another 59 minutes later."""
    node = await fleet.start()
    await fleet.wait_until(5)
    await node.stop()
    await fleet.wait_until(3590)
    return await fleet.start(wait=5)


@pytest.mark.parametrize("on_missed", [False, True])
@virtual
async def test_missed_runs_are_counted_and_alert_unless_that_is_turned_off(on_missed):
    job = make_job(**({} if on_missed else {"onMissed": False}))
    async with Fleet(job, election="claims", state="shared", at=DUE - 30).running() as fleet:
        node = await miss_five_runs(fleet)
        counts = node.snapshot().tally.jobs["job"]
        assert (counts.missed, counts.skipped) == (5, 5)
        await fleet.wait_until(3605)
        await node.stop()
        assert (await fleet.start(wait=5)).snapshot().tally.jobs["job"].missed == 5
    sent = [template_variables(message) for message in fleet.messages]
    assert [(each["alert"], each["streak"]) for each in sent] == [("failing", 5), ("recovered", 5)] * on_missed
    if on_missed:
        assert sent[0]["subject"] == "Cron job 'job' missed 5 runs"
        due = "the last one due at 2027-01-15T08:50:00+00:00"
        assert f"reason: missed 5 runs, {due}: no leader could start it in time" in sent[0]["message"]


def test_a_gap_that_another_leader_repeats_counts_only_its_new_occurrences():
    incident, policy = Incident("job", {}, DUE, DUE), AlertPolicy({}, 0.0, True, 1)
    for first, count, streak in ((DUE, 4, 4), (DUE + 600, 1, 5), (DUE, 4, 5), (DUE, 6, 7)):
        row = RunRecord(RunKey("", "job", first), Outcome.SKIPPED, None, None, DUE, None, skipped_count=count)
        incident = add_missed(incident, [MissedRow(row, {}, count)], JobOptions(), policy, DUE)
        assert (incident.streak, incident.kind, incident.messages) == (streak, "failing", 1)


@virtual
async def test_an_incident_from_a_fast_clock_does_not_outrank_a_later_recovery():
    job = {**make_job(), "schedule": "* * * * *", "onFailure": {}, "onPermanentFailure": {}}
    async with Fleet(job, state="shared").running() as fleet:
        fleet.failing = {"job"}
        fast = await fleet.start(clock=VirtualClock.of_loop(wall=fleet.at + YEAR))
        await fleet.wait_until(20)
        await fast.stop()
        node = await fleet.start()
        await fleet.wait_until(125)
        # The stored incident is still dated next year when the job recovers during an outage of the store.
        documents = fleet.get_contents().documents
        stored = documents["alerts/job/job"]
        data = encode({**decode(stored.data), "changedAt": DUE + YEAR})
        documents["alerts/job/job"] = replace(stored, data=data)
        node.state_down, fleet.failing = True, set()
        await fleet.wait_until(190)
        node.state_down = False
        await fleet.wait_until(500)
        assert [message.alert.kind for message in fleet.messages].count("recovered") == 1
        assert "alerts/job/job" not in documents


def test_a_repeated_gap_adds_only_its_new_occurrences_to_the_counts():
    clock, job = VirtualClock(wall=DUE), SimpleNamespace(name="job")
    loaded = SimpleNamespace(node="a", jobs={}, names=JobNames())
    recent = RecentRuns(clock, loaded)
    metrics = MetricsCollector(loaded=loaded, recent=recent, clock=clock)
    for count, total in ((4, 4), (4, 4), (6, 6), (5, 6)):
        row = RunRecord(RunKey("", "job", DUE - 600), Outcome.SKIPPED, None, None, DUE, None, skipped_count=count)
        recent.add(row)
        metrics.on_missed(job, row)
        assert metrics.get_jobs()["job"].missed == total
        assert [row.skipped_count for row in recent.get_history()["job"]] == [total]
        assert [counts[-1] for _, counts in recent.get_daily_counts()["job"].quarters(DUE)] == [total]


@virtual
async def test_the_rows_of_one_outage_cause_one_alert_that_counts_them_all():
    job = {"name": "job", "command": "true", "schedule": "* * * * *", "alert": {"onMissed": True, **REPORT}}
    async with Fleet(job, state="local").running() as fleet:
        fleet.state_keys = {"catchUpWindow": "1m"}
        node = await fleet.start()
        await fleet.wait_until(10)
        # The pause divides the outage into two rows of missed runs.
        await node.do(Pause("job", DUE + 150, since=DUE + 100))
        await node.stop()
        await fleet.wait_until(250)
        node = await fleet.start(wait=20)
        assert [row.occurrences for row in node.get_rows() if row.missed] == [1, 2]
        assert [template_variables(each)["subject"] for each in fleet.messages] == ["Cron job 'job' missed 3 runs"]
