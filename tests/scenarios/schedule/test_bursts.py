"""A burst without claims: its starts are planned early, checked late, and stored batch by batch."""

from collections import Counter

import anyio
import pytest

from cronstable.api import Pause, StartRun, StoreUnavailable
from cronstable_daemon.engine.missed.start_saver import MAX_WAIT
from cronstable_daemon.engine.runs.executor import RunExecutor
from cronstable_daemon.engine.schedule.scheduler import LAUNCH_BATCH_SIZE
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.state.test_full_disk import Machine, Site

pytestmark = pytest.mark.smoke

COUNT = 4 * LAUNCH_BATCH_SIZE
NAMES = [f"job{number}" for number in range(COUNT)]


def make_jobs(**keys):
    return [{"name": name, "command": "true", "schedule": "0 8 * * *", **keys} for name in NAMES]


def count_starts(fleet):
    return Counter(process.job for process in fleet.starts)


@pytest.fixture
def planned_late(monkeypatch):
    """The jobs whose runs were planned only at their start."""
    names, plan = [], RunExecutor.plan
    monkeypatch.setattr(RunExecutor, "plan", lambda self, run: names.append(run.job.name) or plan(self, run))
    return names


@virtual
async def test_a_planned_run_shows_nowhere_until_it_is_due(planned_late):
    async with Fleet(*make_jobs(timezone="Pacific/Honolulu", schedule="0 22 * * *"), state="local").running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(-2)
        events = list(node.events)
        await fleet.wait_until(-0.01)
        assert (node.events, fleet.starts, dict(node.snapshot().live)) == (events, [], {})
        await fleet.wait_until(2)
        assert planned_late == []
        assert [(each.job, each.at, each.when) for each in fleet.starts] == [(name, DUE, DUE) for name in NAMES]
        first, row = fleet.starts[0], node.get_rows("job0")[0]
        assert (row.key.run_id, row.key.timezone) == (first.run_id, "Pacific/Honolulu")
        assert row.key.scheduled_date == first.env["CRONSTABLE_SCHEDULED_DATE"]


@virtual
async def test_what_happens_after_the_plan_counts(planned_late):
    async with Fleet(*make_jobs(concurrencyPolicy="Forbid"), lasts=5.0).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(-0.1)
        await node.do(Pause("job0", until=DUE + 60))
        await node.do(StartRun("job1"))
        await fleet.wait_until(1)
        assert planned_late == ["job1"]
        assert [each.job for each in fleet.starts if each.at == DUE] == NAMES[2:]
        assert [node.get_rows(name)[0].skip_reason for name in NAMES[:2]] == ["paused", "concurrency-forbid"]


@pytest.mark.parametrize("second", [-0.5, -0.01])
@virtual
async def test_an_edit_after_the_plan_counts(second):
    async with Fleet(*make_jobs()).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(second)
        await node.reload(*make_jobs(environment={"RELEASE": "2"})[1:])
        await fleet.wait_until(1)
        assert [(each.job, each.env["RELEASE"]) for each in fleet.starts] == [(name, "2") for name in NAMES[1:]]


@virtual
async def test_a_node_that_stops_leading_after_the_plan_starts_nothing():
    async with Fleet(*make_jobs(), election="scripted").running() as fleet:
        await fleet.start()
        await fleet.wait_until(-0.01)
        fleet.leader = "b"
        await fleet.wait_until(5)
        assert fleet.starts == []


class SlowMachine(Machine):
    async def reach_state(self, operation, *arguments):
        if operation in ("append", "append_many", "put") and self.clock.now().wall >= DUE:
            await anyio.sleep(self.fleet.write_time)
        if self.is_dead:
            raise StoreUnavailable("the daemon is dead")
        await super().reach_state(operation, *arguments)


class SlowSite(Site):
    """Each write takes ``write_time``. ``on_start`` is called at the spawn with the number ``event_at``."""

    node_class = SlowMachine
    write_time = 0.0
    event_at = None

    def script(self, process):
        if len(self.starts) == self.event_at:
            self.event_at = None
            self.on_start(process.machine)


@pytest.mark.parametrize(("reserve", "write_time"), [(b"", 1.0), (None, 0.02)], ids=["directory", "server"])
@pytest.mark.parametrize("lookup_time", [0.0, 0.01])
@virtual
async def test_a_kill_repeats_no_start_of_an_earlier_batch(reserve, write_time, lookup_time):
    async with SlowSite(*make_jobs(onMissed="run-once"), reserve=reserve).running() as site:
        site.prepare = lookup_time
        site.write_time, site.event_at, site.on_start = write_time, 3 * LAUNCH_BATCH_SIZE, Machine.kill
        await site.start()
        await site.wait_until(5)
        site.write_time = 0.0
        await site.start(wait=60)
        starts = count_starts(site)
        assert [starts[name] for name in NAMES[: 3 * LAUNCH_BATCH_SIZE]] == [1] * 3 * LAUNCH_BATCH_SIZE
        assert set(starts) == set(NAMES)
        assert not site.reserve


@pytest.mark.parametrize("keys", [{}, {"onMissed": "run-once"}], ids=["default", "onMissed"])
@virtual
async def test_a_stop_in_the_burst_costs_no_run(keys):
    async with SlowSite(*make_jobs(**keys), reserve=None).running() as site:
        site.write_time, site.event_at, site.on_start = 0.02, LAUNCH_BATCH_SIZE + 3, Machine.request_stop
        await site.start()
        await site.wait_until(5)
        await site.start(wait=60)
        assert count_starts(site) == dict.fromkeys(NAMES, 1)


@pytest.mark.parametrize(("keys", "delay"), [({}, 0), ({"onMissed": "run-once"}, MAX_WAIT)])
@virtual
async def test_a_store_that_hangs_delays_a_burst_only_once(keys, delay):
    async with SlowSite(*make_jobs(**keys), reserve=None).running() as site:
        site.write_time = 8.0
        await site.start()
        await site.wait_until(2)
        assert len(site.starts) == COUNT
        assert site.starts[-1].when - DUE == pytest.approx(delay, abs=0.001)


@virtual
async def test_a_slow_burst_postpones_only_the_ends_of_plain_successes():
    jobs = make_jobs(onMissed="run-once")
    jobs[1] |= {"onUnfinishedClaim": "rerun"}
    async with SlowSite(*jobs, reserve=None).running() as site:
        site.failing, site.write_time = {"job2"}, 0.095  # A batch takes two rounds of writes.
        node = await site.start()
        await site.wait_until(0.55)
        assert len(site.starts) < COUNT
        assert [name for name in NAMES if node.get_rows(name)] == ["job1", "job2"]
        await site.wait_until(1)
        assert all(node.get_rows(name) for name in NAMES)
