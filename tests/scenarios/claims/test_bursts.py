"""Tests a burst of claimed starts in whole daemons, on virtual time."""

import pytest

from cronstable.model.events import RunFinished, RunStarted
from cronstable.model.runs import Outcome
from cronstable_daemon.engine.claims.rules import session, sweep
from tests.daemons import DUE, Fleet, virtual

pytestmark = pytest.mark.smoke


def make_fleet(count, *others, **keys):
    jobs = [{"name": f"job{number}", "command": "true", "schedule": "* * * * *"} for number in range(count)]
    return Fleet(*others, *jobs, election="claims", state="shared", at=DUE - 20, **keys)


@virtual
async def test_ends_wait_until_the_last_chunk_has_started():
    async with make_fleet(200).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        order = [type(event) for event in node.events if isinstance(event, RunStarted | RunFinished)]
        assert order == [RunStarted] * 200 + [RunFinished] * 200
        assert all(len(fleet.read_stream(f"runs/job{number}")) == 1 for number in range(200))


@pytest.mark.slow
@virtual
async def test_a_deferred_end_does_not_forbid_the_next_run():
    tick = {"name": "tick", "command": "true", "schedule": "0,1 * * * * * *", "concurrencyPolicy": "Forbid"}
    async with make_fleet(300, tick, lasts=1.05).running() as fleet:
        fleet.prepare = 0.06
        node = await fleet.start()
        await fleet.wait_until(10)
        assert node.get_rows("job299")[0].started_at > DUE + 1
        assert [row.outcome for row in node.get_rows("tick")] == [Outcome.SUCCESS] * 2


@virtual
async def test_late_starts_do_not_cost_a_sweep_for_each_limit(monkeypatch):
    sweeps, original = [], sweep.sweep
    async with make_fleet(200, cluster={"catchUp": {"limit": 5}}).running() as fleet:
        first = await fleet.start()
        await fleet.wait_until(-2)
        first.kill()
        await fleet.wait_until(20)
        monkeypatch.setattr(sweep, "sweep", lambda *args: sweeps.append(found := original(*args)) or found)
        await fleet.start("b")
        await fleet.wait_until(40)
        assert [start.job for start in fleet.starts] == [f"job{number}" for number in range(200)]
        assert sum(bool(found.starts) for found in sweeps) <= 2


@pytest.mark.slow
@pytest.mark.parametrize(("keys", "most"), [({}, 4), ({"startingDeadlineSeconds": 3}, None)])
@virtual
async def test_a_long_burst_is_swept_less_often_unless_a_job_has_a_deadline(monkeypatch, keys, most):
    sweeps, original = [], sweep.sweep
    monkeypatch.setattr(session, "STARTS_PER_INTERVAL", 10)
    monkeypatch.setattr(sweep, "sweep", lambda *args: sweeps.append(found := original(*args)) or found)
    async with make_fleet(400, defaults=keys).running() as fleet:
        fleet.prepare = 0.3
        node = await fleet.start()
        await fleet.wait_until(15)
        if most:
            assert len(fleet.starts) == 400
            assert sum(bool(found.starts) for found in sweeps) <= most
        else:
            # The last chunk that is claimed in time takes 1.2 s to start.
            assert max(node.get_rows(start.job)[0].started_at for start in fleet.starts) < DUE + 4.5


@pytest.mark.slow
@virtual
async def test_under_overload_each_occurrence_runs_or_is_missed_and_a_rare_job_is_not_crowded_out(monkeypatch):
    sizes, original, seconds = [], sweep.sweep, 150
    monkeypatch.setattr(sweep, "sweep", lambda *args: sizes.append(len((found := original(*args)).later)) or found)
    frequent = [{"name": f"f{number}", "command": "true", "schedule": "* * * * * * *"} for number in range(32)]
    async with make_fleet(1, *frequent, cluster={"catchUp": {"window": 20, "limit": 5}}).running() as fleet:
        fleet.prepare = 0.95  # A batch of 16 starts takes that long, so twice as many are due as can start.
        node = await fleet.start()
        await fleet.wait_until(seconds + 60)
        assert node.snapshot().cluster.is_leader
        assert 0 < max(sizes) < 32 * 40
        assert [start.at - DUE < 60 * number + 5 for number, start in enumerate(list_starts(fleet, "job0"))] == [
            True
        ] * 4
        for job in frequent:
            rows = fleet.read_stream(f"runs/{job['name']}")
            spans = [(row["scheduledAt"], row.get("skippedUntil") or row["scheduledAt"]) for row in rows]
            times = sorted(at - DUE for first, last in spans for at in range(first, last + 1))
            assert [at for at in times if 0 <= at < seconds] == list(range(seconds))
        assert any(row.skip_reason == "outside-window" for row in node.get_rows("f31"))


@pytest.mark.slow
@pytest.mark.parametrize("keys", [{}, {"concurrencyPolicy": "Forbid"}], ids=["overlapping", "coalescing"])
@virtual
async def test_overload_crowds_out_neither_a_run_that_is_due_in_a_handover_nor_one_that_waits(keys):
    frequent = [{"name": f"f{n}", "command": "true", "schedule": "* * * * * * *", **keys} for n in range(200)]
    rare = [
        {"name": "pooled", "command": "true", "schedule": "20 * * * * * *", "pool": "db"},
        {"name": "child", "command": "true", "after": ["pooled"]},
    ]
    async with make_fleet(1, *frequent, *rare, pools={"db": {"limit": 1}}).running() as fleet:
        fleet.prepare = 0.16  # 100 runs can start in a second.
        first = await fleet.start()
        await fleet.wait_until(-2)
        first.kill()
        await fleet.start("b")
        await fleet.wait_until(40)
        assert [len(list_starts(fleet, name)) for name in ("job0", "pooled", "child")] == [1, 1, 1]


def list_starts(fleet, name):
    return [start for start in fleet.starts if start.job == name]
