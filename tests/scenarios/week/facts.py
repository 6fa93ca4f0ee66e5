"""One probe for each row of the table in ``test_week.py``.

A probe brings its fact about before ``EVENT``, and looks at what a user would see from ``AFTER`` on. It names the exact
observation for each result, so that any other observation fails its test. The ``sla`` limits are checked half a second
after each full minute.
"""

import anyio

from cronstable.api import Done, Drain, MuteJobs, Pause, RerunOccurrence, StartRun, template_variables
from tests.daemons import DUE, REPORT
from tests.scenarios.paging_site import PAGER
from tests.scenarios.week.story import AFTER, END, EVENT, Fact, at
from tests.setups import Guide, OneMachine
from tests.terminal import fetch

FACTS = {}
FAILS = {"exit_code": 3}
RETRY_AT = 200
RETRY = {"retry": {"maximumRetries": 1, "initialDelay": RETRY_AT, "maximumDelay": RETRY_AT}}


def fact(row, *, others=(), sections=(), setup=None, **keys):
    """Register the probe of a row. ``keys`` are those of its job, which has the probe's name.

    ``others``: further jobs, which no edit touches. ``sections``: further top-level keys.
    ``setup``: a set-up of its own, for a fact that would disturb the other jobs.
    """

    def register(probe):
        FACTS[row] = Fact(probe, keys, tuple(others), dict(sections), setup)

    return register


def classify(seen, **results):
    """Return the name of the result that equals ``seen``."""
    matches = [name for name, expected in results.items() if seen == expected]
    assert matches, f"{seen} is none of {results}"
    return matches[0]


def make_parent(name):
    """Return a job whose child waits until ``RETRY_AT``, if the first attempt fails."""
    return {"name": name, "command": name, "schedule": at(0), "onFailure": RETRY}


# -- sla


@fact("sla.maxTimeSinceSuccessSeconds", schedule=at(0), sla={"maxTimeSinceSuccessSeconds": 150}, onLate=REPORT)
async def stale(job):
    await job.wait_until(190)
    on_time = job.messages
    await job.wait_until(END)
    return classify((on_time, job.messages), kept=(["onLate"], ["onLate"]), lost=([], ["onLate"]))


@fact("sla.lateAfterSeconds", after="slow", others=[make_parent("slow")], sla={"lateAfterSeconds": 150}, onLate=REPORT)
async def late_child(job):
    job.plan(FAILS, job="slow")
    await job.wait_until(190)
    assert job.starts == []
    return classify(job.messages, kept=["onLate"], lost=[])


@fact("sla.maxRuntimeSeconds", schedule=at(0), sla={"maxRuntimeSeconds": 90}, onLate=REPORT)
async def long_run(job):
    job.plan({"lasts": 130})
    await job.wait_until(END)
    assert job.starts == [0]
    return classify(job.messages, kept=["onLate"], lost=[])


@fact("sla.minRuntimeSeconds", schedule=at(EVENT - 5), sla={"minRuntimeSeconds": 30}, onLate=REPORT)
async def short_run(job):
    await job.wait_until(END)
    assert job.starts == [EVENT - 5]
    return classify(job.messages, kept=["onLate"], lost=[])


@fact("that onLate was sent", schedule=at(-60), sla={"maxTimeSinceSuccessSeconds": 100}, onLate=REPORT)
async def told_breach(job):
    await job.wait_until(EVENT - 1)
    assert job.messages == ["onLate"]
    await job.wait_until(END)
    return classify(job.messages, kept=["onLate"], told=["onLate", "onLate"])


@fact("the page of onLate", schedule=at(-60, AFTER), sla={"maxTimeSinceSuccessSeconds": 100}, onLate=PAGER)
async def paged_breach(job):
    await job.wait_until(EVENT - 1)
    assert job.pages == ["open"]
    await job.wait_until(AFTER + 90)
    assert job.starts == [-60, AFTER]
    return classify(job.pages, kept=["open", "close"], lost=["open"])


# -- alerts and monitors


@fact("alert.afterFailures", schedule=at(0, AFTER), alert={"afterFailures": 2, **REPORT})
async def counted_failure(job):
    job.plan(FAILS, FAILS)
    await job.wait_until(AFTER - 1)
    assert job.messages == []
    await job.wait_until(AFTER + 10)
    return classify(job.messages, kept=["failing"], lost=[])


@fact("an alert's recovery", schedule=at(0, AFTER), alert=REPORT)
async def recovery(job):
    job.plan(FAILS)
    await job.wait_until(END)
    assert job.starts == [0, AFTER]
    return classify(job.messages, kept=["failing", "recovered"], lost=["failing"])


@fact("alert.repeatAfter", schedule=at(0), alert={"repeatAfter": 170, **REPORT})
async def reminder(job):
    job.plan(FAILS)
    await job.wait_until(169)
    assert job.messages == ["failing"]
    await job.wait_until(235)  # Reminders are checked once a minute. An interval that began anew would end at 240.
    return classify(job.messages, kept=["failing", "reminder"], lost=["failing"])


@fact("the longest success", schedule="@manual", concurrencyPolicy="Forbid", alert=REPORT)
async def busy(job):
    job.plan({"lasts": 40}, {"lasts": 100})
    for second in (0, AFTER + 20, AFTER + 30, AFTER + 40, AFTER + 60, *range(AFTER + 65, AFTER + 105, 5)):
        await job.wait_until(second)
        await job.node.do(StartRun(job.name))
    await job.wait_until(END)
    assert job.starts == [0, AFTER + 20]
    return classify(job.messages, kept=[], lost=["failing", "recovered"])


async def list_muted_messages(job):
    """Let the job's one run fail during a mute. Return the messages before and after the mute's end."""
    job.plan(FAILS)
    assert isinstance(await job.node.do(MuteJobs((job.name,), (), DUE + 200)), Done)
    await job.wait_until(199)
    during = job.messages
    await job.wait_until(END)
    return during, job.messages


@fact("a mute", schedule=at(AFTER), alert=REPORT)
async def muted(job):
    return classify(await list_muted_messages(job), kept=([], ["failing"]), lost=(["failing"], ["failing"]))


@fact("a suppressed alert", schedule=at(0), alert=REPORT)
async def muted_alert(job):
    return classify(await list_muted_messages(job), kept=([], ["failing"]), lost=([], []))


@fact("a suppressed hook", schedule=at(0), onFailure=PAGER)
async def muted_hook(job):
    return classify(await list_muted_messages(job), kept=([], ["onFailure"]), lost=([], []))


@fact(
    "monitor.untilRepaired",
    schedule=at(0, AFTER),
    onMissed="run-all",
    monitor={"url": {"value": "https://checks.example.org/unrepaired"}, "start": False, "untilRepaired": True},
)
async def unrepaired(job):
    job.plan(FAILS)
    await job.wait_until(AFTER + 10)
    check_ins = ["down" if "/fail" in str(url) else "up" for url in job.site.requests if "/unrepaired" in str(url)]
    return classify(check_ins, kept=["down", "down"], lost=["down", "up"])


@fact("the metric of the last success", schedule=at(0))
async def measured(job):
    await job.wait_for_store()
    series = f'cronstable_job_last_success_timestamp_seconds{{job_name="{job.name}"}} '
    lines = (await fetch(job.node, "/metrics")).splitlines()
    values = [round(float(line.removeprefix(series))) for line in lines if line.startswith(series)]
    return classify(values, kept=[DUE], lost=[])


@fact(
    "that a cron line was told",
    schedule="0 3 1 * *",
    importedFrom={"host": "a", "crontab": "/etc/cron.d/pay", "lineChecksum": "0" * 16},
    sections={"notify": {"events": ["reload_failure"], **REPORT}},
)
async def also_in_cron(job):
    def count_messages():
        subjects = [template_variables(each).get("subject") for each in job.site.messages]
        return subjects.count("jobs can run twice on node a")

    await job.wait_until(EVENT - 1)
    assert count_messages() == 1
    await job.wait_until(END)
    return classify(count_messages(), kept=1, told=2)


# -- work that waits


@fact("a waiting retry", schedule=at(0), onFailure=RETRY, onPermanentFailure=REPORT)
async def retried(job):
    job.plan(FAILS)
    await job.wait_until(END)
    seen = job.starts, job.messages
    return classify(seen, kept=([0, RETRY_AT], []), told=([0], ["onPermanentFailure"]), lost=([0], []))


@fact("a waiting child", after="parent", others=[make_parent("parent")])
async def child(job):
    job.plan(FAILS, job="parent")
    await job.wait_until(END)
    return classify(job.starts, kept=[RETRY_AT], lost=[])


@fact(
    "a pool's maxWaitSeconds",
    schedule=at(0),
    pool="single",
    alert={"onMissed": True, **REPORT},
    others=[{"name": "occupant", "command": "occupant", "schedule": at(-10), "pool": "single"}],
    sections={"pools": {"single": {"limit": 1, "maxWaitSeconds": 170}}},
)
async def pooled(job):
    job.plan({"lasts": END}, job="occupant")
    await job.wait_until(169)
    assert job.messages == []
    await job.wait_until(200)
    on_time = job.messages
    await job.wait_until(END)
    assert job.starts == []
    return classify((on_time, job.messages), kept=(["failing"], ["failing"]), lost=([], ["failing"]))


WINDOW = {"maintenance": [{"name": "db", "schedule": at(-20), "for": RETRY_AT + 20, "jobs": ["in_window*"]}]}


@fact("a time in a window", schedule=at(0), sections=WINDOW)
async def in_window(job):
    await job.wait_until(END)
    return classify(job.starts, kept=[RETRY_AT], lost=[])


@fact("a window's child", after="in_window_parent", others=[make_parent("in_window_parent")], sections=WINDOW)
async def in_window_child(job):
    await job.wait_until(END)
    return classify(job.starts, kept=[RETRY_AT], lost=[])


# -- starts that must not happen


@fact("a pause", schedule=at(AFTER))
async def paused(job):
    assert isinstance(await job.node.do(Pause(job.name, DUE + 3600)), Done)
    await job.wait_until(AFTER + 10)
    return classify(job.starts, kept=[], lost=[AFTER])


@fact("a hold", schedule=at(0, AFTER), onlyIfLastSucceeded=True)
async def held(job):
    job.plan(FAILS)
    await job.wait_until(AFTER + 10)
    return classify(job.starts, kept=[0], lost=[0, AFTER])


@fact("a failure that a rerun settles", schedule=at(0), skipExitCodes=[99], alert=REPORT)
async def settled(job):
    job.plan(FAILS, {"exit_code": 99})
    await job.wait_for_store()
    assert isinstance(await job.node.do(RerunOccurrence(job.name, DUE, force=True)), Done)
    await job.wait_until(AFTER + 90)
    return classify(job.messages, kept=["failing", "recovered"], lost=["failing"])


@fact("an idempotency key", schedule="@manual")
async def delivered_twice(job):
    for second in (0, AFTER):
        await (job.wait_for_store() if second else job.wait_until(0))
        assert isinstance(await job.node.do(StartRun(job.name, idempotency_key="invoice-7")), Done)
    await anyio.sleep(10)
    return classify(len(job.starts), kept=1, lost=2)


@fact("that @reboot has run", schedule="@reboot")
async def booted(job):
    await job.wait_until(EVENT - 1)
    assert len(job.starts) == 1
    # An edit shows its effect only at the next start. By then, the other probes have ended.
    await job.wait_until(END + 1)
    await job.site.restart(job.node)
    await anyio.sleep(20)
    return classify(len(job.starts), kept=1, lost=2)


# -- schedules


@fact("every", schedule={"every": f"{AFTER}s"})
async def interval(job):
    await job.wait_until(END)
    return "kept" if job.starts == [0, AFTER, 2 * AFTER] else "lost"


@fact("the time of H", schedule="H 0,3 8 * * * *")
async def hashed(job):
    await job.wait_until(END)
    first, second = job.starts
    return "kept" if second - first == 180 else "lost"


# -- the node


class ClusterOfOne(Guide):
    machines = "a"


@fact("a drain", schedule=at(AFTER), setup=ClusterOfOne)
async def drained(job):
    assert isinstance(await job.node.do(Drain(force=True)), Done)
    await job.wait_until(AFTER + 10)
    return classify(job.starts, kept=[], lost=[AFTER])


class MachineWithoutItsStore(OneMachine):
    """The store is shared, so the daemon uses it all the time. It is away from second 0 on."""

    def __init__(self, **keys):
        super().__init__(**keys)
        self.state = "shared"

    async def start(self, name="a", **keys):
        node = await super().start(name, wait=0)
        node.state_down = self.clock.now().wall >= DUE
        self.tasks.start_soon(self._take_store_away, node)
        return node

    async def _take_store_away(self, node):
        await self.wait_until(0)
        node.state_down = True


@fact(
    "notify.minDuration",
    schedule="@manual",
    setup=MachineWithoutItsStore,
    sections={"notify": {"events": ["state_store_failure"], "minDuration": 150, **REPORT}},
)
async def lasting_problem(job):
    await job.wait_until(149)
    assert job.site.messages == []
    await job.wait_until(200)
    on_time = len(job.site.messages)
    await job.wait_until(END)
    return classify((on_time, len(job.site.messages)), kept=(1, 1), lost=(0, 1))
