"""Servers that share a store, on virtual time, with faults."""

import functools
import itertools
import logging
import random
import re
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime

import anyio
import pytest
from cronstable_once import CallRefused
from cronstable_once.caller import Caller
from cronstable_once.claim import Result, make_call
from cronstable_once.documents import Documents
from cronstable_once.listing import format_table, read_rows
from cronstable_once.records import KEPT_REFUSALS, RECORDS_PER_SHARD, SHARDS, Outcome
from cronstable_once.request import build_request

from cronstable.api import Document, Instant, StoreUnavailable
from cronstable.testing.clock import run_virtual
from cronstable.testing.faults import Delay, FaultyStateStore, Hang, LoseAnswer, LoseRequest, Raise
from cronstable.testing.host import SeededIds

NIGHT = datetime(2027, 1, 5, 2, tzinfo=UTC).timestamp()
DAY = 86_400


def virtual(test):
    @functools.wraps(test)
    def run(*arguments, **options):
        run_virtual(lambda: test(*arguments, **options))

    return run


class World:
    """A store of documents, and the runs that have started. Virtual time begins at ``NIGHT``."""

    def __init__(self):
        self.contents, self.starts, self.ids, self._versions = {}, [], SeededIds(), itertools.count()
        self.numbers, self.pids = itertools.count(1), set()

    async def open(self):
        await anyio.sleep(0.001)

    async def get(self, name):
        await anyio.sleep(0.001)
        return self.contents.get(name)

    async def put(self, name, data, expect):
        await anyio.sleep(0.001)
        if getattr(self.contents.get(name), "version", None) != expect:
            return None
        self.contents[name] = Document(data, str(next(self._versions)))
        return self.contents[name]

    async def documents(self, prefix):
        return sorted(name for name in self.contents if name.startswith(prefix))

    async def list(self, name="job", limit=10_000):
        server = Server(self)
        async with aclosing(Documents(server, logging.getLogger())) as documents:
            return await read_rows(documents, name, server.now().wall, limit)

    async def list_outcomes(self):
        return [row.outcome for row in reversed(await self.list())]


class Server:
    """A ``ConfiguredStore`` with its own clock, faults and name. Each of its calls has a process."""

    slot_ttl = 30.0

    def __init__(self, world, skew=0.0, plan=None, node=None):
        self.world, self.skew, self.clock, self.ids = world, skew, self, world.ids
        self.link = FaultyStateStore(world, plan or {}, self)
        self.node = node or f"server-{next(world.numbers)}"

    def now(self):
        return Instant(wall=NIGHT + anyio.current_time() + self.skew, boot=anyio.current_time())

    async def sleep(self, seconds):
        await anyio.sleep(seconds)

    @asynccontextmanager
    async def open(self, log):
        yield self.link, await self.link.open()

    async def call(self, lasts=1.0, name="job", at=None, dies=False, fails=False, pid=None, **options):
        """Make a call, and return its run or None. A server that ``dies`` never reaches the store after its start."""
        defaults = {"schedule": "0 2 * * *", "timezone": "UTC", "tolerance": 600}
        defaults |= {"no_overlap": False, "run_anyway": False}
        caller = Caller(self.node, pid or next(self.world.numbers), self.now().wall, self.world.pids.__contains__)
        at = at and datetime.fromtimestamp(at, UTC)
        request, runs = build_request(name, scheduled_at=at, **defaults | options), []

        async def work(run):
            runs.append(run)
            self.world.starts.append(run)
            self.link.down |= dies
            await anyio.sleep(lasts)
            return Result(Outcome.FAILURE, "exit code 1", 1) if fails else Result(Outcome.SUCCESS, exit_code=0)

        self.world.pids.add(caller.pid)
        async with aclosing(Documents(self, logging.getLogger())) as documents:
            await make_call(request, caller, self, documents, work)
        self.world.pids.discard(caller.pid)
        return runs[0] if runs else None


@pytest.fixture
def world():
    return World()


@virtual
async def test_one_of_many_starts_even_if_some_come_after_its_end(world, caplog):
    async with anyio.create_task_group() as tasks:
        for skew in (-60, -1, 0, 0, 1, 300):
            tasks.start_soon(Server(world, skew).call)
    await anyio.sleep(200)
    assert await Server(world).call() is None
    ((run,), (row,)) = world.starts, await world.list()
    assert (row.scheduled_at, row.outcome, row.duration, row.run_id) == (
        "2027-01-05T02:00:00Z",
        "success",
        1,
        run.run_id,
    )
    assert (run.fence, caplog.messages) == (None, [])


@virtual
async def test_a_late_loser_only_reads_one_document(world):
    await Server(world).call()
    await (loser := Server(world)).call()
    assert [name for _, name in loser.link.calls] == ["open", "get"]


@virtual
async def test_odd_names_are_separate_jobs(world):
    names = ["a", "a/b", "a%2Fb", "a/head", "a/0", "..", "A", "a b", "\N{SNOWMAN}", "/" * 128]
    for name in names:
        assert await Server(world).call(name=name)
        assert [row.job for row in await world.list(name)] == [name]
    assert [row.job for row in await world.list(None)] == sorted(names)
    assert len({run.occurrence_id for run in world.starts}) == len(names)
    assert max(map(len, world.contents)) <= 512


@pytest.mark.parametrize(
    "fault", [LoseAnswer(), LoseRequest(), Hang(committed=True), Hang(), Raise(KeyError())], ids=repr
)
@pytest.mark.parametrize("number", [1, 2, 3, 4])
@virtual
async def test_one_failed_write_costs_nothing(world, fault, number, caplog):
    assert await Server(world, plan={("put", number): fault}).call(no_overlap=True)
    assert await Server(world).call(no_overlap=True) is None
    assert (await world.list_outcomes(), caplog.messages) == (["success"], [])


@virtual
async def test_a_call_whose_write_was_lost_loses_to_the_one_that_came_between(world):
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(Server(world, plan={("put", 2): Hang()}).call)
        await anyio.sleep(1)
        winner = await Server(world).call()
    assert world.starts == [winner]


@virtual
async def test_a_doubt_that_cannot_be_settled_starts_nothing_and_is_listed(world):
    def cut_off_at_the_claim(operation, number):
        server.link.down = (operation, number) == ("put", 2)
        return LoseAnswer() if server.link.down else None

    server = Server(world, plan=cut_off_at_the_claim)
    with pytest.raises(StoreUnavailable):
        await server.call()
    await anyio.sleep(61)
    assert (await Server(world).call(), world.starts, await world.list_outcomes()) == (None, [], ["lost"])


@virtual
async def test_a_short_outage_only_delays_the_start(world):
    assert await Server(world, plan=lambda *_: LoseRequest() if anyio.current_time() < 12 else None).call()


@virtual
async def test_run_anyway_starts_without_the_store_and_leaves_its_record_later(world, caplog):
    server = Server(world, plan=lambda *_: LoseRequest() if anyio.current_time() < 60 else None)
    run = await server.call(lasts=100, run_anyway=True, no_overlap=True)
    assert (run.fence, await world.list_outcomes()) == (None, ["success"])
    assert "other servers may run it too" in caplog.text
    assert await Server(world).call(run_anyway=True) is None


@virtual
async def test_run_anyway_tells_of_a_second_start_and_keeps_the_first_record(world, caplog):
    first = await Server(world).call()
    await Server(world, plan=lambda *_: LoseRequest() if anyio.current_time() < 20 else None).call(30, run_anyway=True)
    assert [row.run_id for row in await world.list()] == [first.run_id]
    assert "it was started twice" in caplog.text


@virtual
async def test_a_result_that_cannot_be_stored_is_only_a_warning(world, caplog):
    assert await Server(world).call(dies=True)
    assert "the outcome (success) was not stored" in caplog.text


@virtual
async def test_the_list_shows_each_night(world):
    await Server(world).call()
    await anyio.sleep_until(2 * DAY)
    await Server(world).call(dies=True)
    await anyio.sleep_until(3 * DAY)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(Server(world).call, 3600)
        await anyio.sleep(3000)
        assert await world.list_outcomes() == ["success", "missed", "lost", "running"]
    await anyio.sleep_until(4 * DAY + 30)
    assert (await world.list_outcomes())[3:] == ["success"]
    await anyio.sleep(60)
    assert (await world.list_outcomes())[3:] == ["success", "missed"]
    assert await Server(world).call(at=NIGHT + DAY)
    assert await Server(world).call(at=NIGHT + 2 * DAY) is None
    assert await world.list_outcomes() == ["success", "success", "lost", "success", "missed"]
    assert format_table(await world.list(limit=1)).splitlines()[1].split()[:3] == [
        "job",
        "2027-01-09T02:00:00Z",
        "missed",
    ]


@virtual
async def test_servers_in_two_zones_start_one_run_a_night(world):
    for night in range(1, 4):
        await anyio.sleep_until(night * DAY - 3600)
        assert await Server(world).call(timezone="Europe/Berlin")
        await anyio.sleep_until(night * DAY)
        with pytest.raises(CallRefused, match=r"in UTC may repeat .* in Europe/Berlin.* the same time zone"):
            await Server(world).call(run_anyway=True)
    assert await world.list_outcomes() == ["success", "refused"] * 3


@virtual
async def test_two_schedules_that_race_start_one_run(world):
    refused = []

    async def call(schedule):
        try:
            await Server(world).call(schedule=schedule)
        except CallRefused:
            refused.append(schedule)

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(call, "0 2 * * *")
        tasks.start_soon(call, "55 1 * * *")
    assert len(world.starts) == len(refused) == 1


WEEKDAYS, WEEKENDS = "0 2 * * 1-5", "0 6 * * 6,0"


async def call_at(world, day, hour, schedule, **options):
    """Call from two servers on a day of January 2027, whose 9th is a Saturday. Return the runs."""
    await anyio.sleep_until((day - 5) * DAY + (hour - 2) * 3600)
    return [run for _ in range(2) if (run := await Server(world).call(schedule=schedule, **options))]


async def list_days(world, outcome):
    return sorted(int(row.scheduled_at[8:10]) for row in await world.list() if row.outcome == outcome)


@pytest.mark.parametrize(("weekday_hour", "weekend_hour"), [(2, 6), (23, 0), (2, 23)])
@virtual
async def test_lines_for_weekdays_and_weekends_run_every_night(world, weekday_hour, weekend_hour):
    for day in range(5, 20):
        hour, days = (weekend_hour, "6,0") if day % 7 in (2, 3) else (weekday_hour, "1-5")
        assert len(await call_at(world, day, hour, f"0 {hour} * * {days}")) == 1
    assert await world.list_outcomes() == ["success"] * 15


@pytest.mark.parametrize("seed", range(5))
@virtual
async def test_the_list_shows_each_missed_night_of_each_line(world, seed):
    missed = sorted(random.Random(seed).sample(range(10, 31), 8))
    for day in sorted(set(range(5, 31)) - set(missed)):
        await call_at(world, day, *((6, WEEKENDS) if day % 7 in (2, 3) else (2, WEEKDAYS)))
    await anyio.sleep_until(25.5 * DAY)
    assert (await list_days(world, "missed"), len(await world.list())) == (missed, 26)
    assert await world.list(limit=4) == (await world.list())[:4]


@virtual
async def test_a_removed_line_is_missed_only_ten_times(world):
    await call_at(world, 9, 6, WEEKENDS)
    for day in range(11, 70):
        if day % 7 not in (2, 3):
            await call_at(world, day, 2, WEEKDAYS)
    assert (await world.list_outcomes()).count("missed") == 10


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ((5, 2, "0 2 * * *"), (5, 14, "0 14 * * *")),
        ((6, 0, "@daily"), (6, 1, "0 1 * * *")),
        ((5, 2, "0 2 * * tue"), (7, 2, "0 2 * * thu")),
        ((5, 2, "0 2 5 * *"), (6, 2, "0 2 6 * *")),
    ],
)
@virtual
async def test_lines_that_may_be_one_are_refused_with_a_schedule_that_runs_both(world, first, second):
    await call_at(world, *first)
    with pytest.raises(CallRefused, match="or give each its own name") as refusal:
        await call_at(world, *second)
    assert await world.list_outcomes() == ["success", "refused"]
    both = re.search("write the schedule '(.*?)'", str(refusal.value))[1]
    assert len(await call_at(world, *second[:2], both)) == 1
    assert await world.list_outcomes() == ["success", "success"]


@virtual
async def test_a_late_server_does_not_use_up_the_next_night(world):
    for day, hour, starts in [(5, 2, 1), (5, 15, 0), (6, 1.9, 0), (6, 2, 1), (7, 23, 1), (8, 2, 1)]:
        assert len(await call_at(world, day, hour, "0 2 * * *", tolerance="1d")) == starts
    assert await list_days(world, "success") == [5, 6, 7, 8]


@pytest.mark.parametrize(("cron_tz", "tz"), [("UTC", "Europe/Berlin"), ("Europe/Berlin", "UTC")])
@pytest.mark.parametrize("utc_hours", [(8, 9, 10), (9, 10, 11)], ids=["fired in Berlin", "fired in UTC"])
@virtual
async def test_a_line_that_fits_two_zones_runs_each_time_and_misses_none(world, monkeypatch, cron_tz, tz, utc_hours):
    monkeypatch.setenv("CRON_TZ", cron_tz)
    monkeypatch.setenv("TZ", tz)
    for day, hour in itertools.product((5, 6, 7), utc_hours):
        assert len(await call_at(world, day, hour, "0 9-11 * * *", timezone=None)) == 1
    assert await world.list_outcomes() == ["success"] * 9


@pytest.mark.parametrize(
    ("options", "detail"),
    [
        ({"schedule": "0 0 2 * * *"}, "Spring"),
        ({"at": NIGHT + DAY}, "in the future"),
        ({"at": NIGHT - 60}, "is not a time of"),
    ],
)
@virtual
async def test_a_refusal_is_listed_once_and_claims_nothing(world, options, detail):
    for node in ("web1", "web2"):
        with pytest.raises(CallRefused, match=detail) as refusal:
            await Server(world, node=node).call(**options)
    (row,) = await world.list(None)
    assert (row.scheduled_at, row.outcome, row.node) == ("2027-01-05T02:00:00Z", "refused", "web1")
    assert row.detail == str(refusal.value)
    assert await Server(world).call()
    assert sorted(await world.list_outcomes()) == ["refused", "success"]


@virtual
async def test_many_refusals_push_out_no_record(world):
    await Server(world).call()
    for _ in range(KEPT_REFUSALS + 5):
        await anyio.sleep(660)
        with pytest.raises(CallRefused):
            await Server(world).call()
    assert await world.list_outcomes() == ["success", *["refused"] * KEPT_REFUSALS]


@pytest.mark.parametrize(("plan", "outcomes"), [(lambda *_: Hang(), []), ({("put", 1): LoseAnswer()}, ["refused"])])
@virtual
async def test_a_fault_of_the_store_does_not_hide_why_a_call_is_refused(world, plan, outcomes):
    with pytest.raises(CallRefused, match="another time zone"):
        await Server(world, plan=plan).call(schedule="0 5 * * *", run_anyway=True)
    assert await world.list_outcomes() == outcomes


@virtual
async def test_a_repair_without_a_schedule_hides_no_later_night(world):
    await Server(world).call()
    await anyio.sleep_until(3.5 * DAY)
    await Server(world).call(schedule=None, at=NIGHT + DAY)
    assert await world.list_outcomes() == ["success", "success", "missed", "missed"]


@virtual
async def test_an_edit_hides_no_missed_night(world):
    await Server(world).call()
    await call_at(world, 7, 1, "0 1 * * *")
    assert await world.list_outcomes() == ["success", "missed", "success"]


@pytest.mark.parametrize("pid", [7000, 7001], ids=["the same pid", "another pid"])
@pytest.mark.parametrize(
    ("end", "message", "outcome"),
    [("fails", r"has failed \(exit code 1\)", "failure"), ("dies", "ended without a result", "lost")],
)
@virtual
async def test_a_retry_is_refused_on_the_server_that_has_failed(world, pid, end, message, outcome):
    await Server(world, node="web1").call(pid=7000, **{end: True})
    for _ in range(2):
        assert await Server(world, node="web2").call() is None
        with pytest.raises(CallRefused, match=message):
            await Server(world, node="web1").call(pid=pid, run_anyway=True)
    assert (len(world.starts), await world.list_outcomes()) == (1, [outcome])
    await anyio.sleep_until(DAY)
    assert await Server(world, node="web1").call(pid=pid)


@virtual
async def test_a_retry_that_loses_the_store_does_not_run_anyway(world):
    await Server(world, node="web1").call(dies=True)
    retry = Server(world, plan=lambda _, number: LoseRequest() if number > 1 else None, node="web1")
    with pytest.raises(StoreUnavailable):
        await retry.call(run_anyway=True)
    assert len(world.starts) == 1


@pytest.mark.parametrize(("is_visible", "waits"), [(True, 0), (False, 4)])
@virtual
async def test_a_loser_beside_a_live_winner_is_silent(world, is_visible, waits):
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(Server(world, node="web1").call, 100)
        await anyio.sleep(1)
        if not is_visible:
            world.pids.clear()
        assert await Server(world, node="web1").call() is None
        assert waits <= anyio.current_time() - 1 < waits + 1
    assert await Server(world, node="web1").call() is None
    assert await world.list_outcomes() == ["success"]


@pytest.mark.parametrize("hour", [1, 3])
@virtual
async def test_an_edited_schedule_costs_no_night(world, hour):
    await Server(world).call()
    await anyio.sleep_until(DAY + (hour - 2) * 3600)
    assert await Server(world).call(schedule=f"0 {hour} * * *")
    assert await world.list_outcomes() == ["success"] * 2


@virtual
@pytest.mark.slow
async def test_old_records_go_and_their_times_never_start_again(world):
    kept = SHARDS * RECORDS_PER_SHARD
    for minute in range(kept + 20):
        await anyio.sleep_until(minute * 60)
        await Server(world).call(schedule="* * * * *")
    assert (len(world.contents), await world.list_outcomes()) == (SHARDS + 1, ["success"] * kept)
    for minute in (0, 19, -SHARDS):
        with pytest.raises(CallRefused, match="older than the records that are kept"):
            await Server(world).call(schedule="* * * * *", at=NIGHT + minute * 60, run_anyway=True)
    assert await Server(world).call(schedule="* * * * *", at=NIGHT + 20 * 60) is None
    assert len(world.starts) == kept + 20


@virtual
async def test_a_long_run_keeps_its_record_and_lease_while_later_records_go(world):
    call = functools.partial(Server(world).call, schedule=None, no_overlap=True)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(functools.partial(call, 2000, at=NIGHT))
        for turn in range(1, RECORDS_PER_SHARD + 4):
            await anyio.sleep_until(turn * SHARDS)
            assert await call(at=NIGHT + turn * SHARDS) is None
    assert await world.list_outcomes() == ["success", *["skipped"] * RECORDS_PER_SHARD]


@virtual
async def test_a_foreign_document_stops_the_call(world):
    await Server(world).call()
    world.contents = {name: Document(b"\xff{", "0") for name in world.contents}
    with pytest.raises(CallRefused, match="cannot be read"):
        await Server(world).call(run_anyway=True)


EXCLUSIVE = {"schedule": "* * * * *", "no_overlap": True}


@virtual
async def test_an_overlap_is_skipped_told_and_listed(world, caplog):
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(functools.partial(Server(world).call, 100, **EXCLUSIVE))
        await anyio.sleep(60)
        assert await Server(world).call(**EXCLUSIVE) is None
        assert await Server(world).call(**EXCLUSIVE) is None
    assert await world.list_outcomes() == ["success", "skipped"]
    (message,) = caplog.messages
    assert message.startswith("job at 2027-01-05T02:01:00Z: skipped: the run of 2027-01-05T02:00:00Z on ")
    assert await Server(world).call(at=NIGHT + 60, **EXCLUSIVE)
    assert await Server(world).call(at=NIGHT, **EXCLUSIVE) is None
    assert world.starts[0].fence < world.starts[1].fence


@pytest.mark.parametrize("skew", [-60, 0, 60])
@virtual
async def test_a_dead_holder_delays_the_next_night_by_its_ttl(world, skew, caplog):
    dead = await Server(world, skew).call(dies=True, no_overlap=True)
    await anyio.sleep_until(DAY)
    run = await Server(world, -skew).call(0, no_overlap=True)
    assert run.fence > dead.fence
    assert 30 <= anyio.current_time() - DAY < 31
    assert await world.list_outcomes() == ["lost", "success"]
    assert "took over the lease" in caplog.text


@pytest.mark.parametrize("skew", [-DAY, DAY])
@virtual
async def test_a_live_holder_keeps_its_lease_whatever_its_clock_says(world, skew):
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(functools.partial(Server(world, skew).call, 200, **EXCLUSIVE))
        await anyio.sleep(120)
        assert await Server(world).call(**EXCLUSIVE) is None


@virtual
async def test_a_holder_that_was_cut_off_finishes_and_tells_of_the_lost_lease(world, caplog):
    holder = Server(world, plan=lambda *_: LoseRequest() if 10 < anyio.current_time() < 100 else None)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(functools.partial(holder.call, 150, **EXCLUSIVE))
        await anyio.sleep(60)
        assert (await Server(world).call(**EXCLUSIVE)).fence > world.starts[0].fence
    row = (await world.list())[-1]
    assert (row.outcome, row.lease_lost, "may have overlapped" in row.detail) == ("success", True, True)
    assert [sum(text in each for each in caplog.messages) for text in ("cannot be renewed", "lost its lease")] == [1, 1]


@virtual
async def test_a_call_that_is_interrupted_while_it_waits_leaves_the_time_to_others(world):
    await Server(world).call(dies=True, **EXCLUSIVE)
    await anyio.sleep_until(60)
    with anyio.move_on_after(3):
        await Server(world).call(**EXCLUSIVE)
    assert (await world.list_outcomes())[1] == "not-started"
    assert await Server(world).call(**EXCLUSIVE)


@pytest.mark.parametrize("seed", range(10))
@virtual
async def test_no_time_starts_twice_under_random_faults(world, seed):
    draw = random.Random(seed)
    faults = [*[None] * 20, LoseAnswer(), LoseAnswer(), LoseRequest(), Hang(True), Delay(3, 0), Delay(0, 3)]

    async def call():
        server = Server(world, draw.uniform(-5, 25), lambda *_: draw.choice(faults))
        await anyio.sleep(draw.choice([0, 0, 20]))
        try:
            await server.call(draw.choice([0, 1, 70]), dies=draw.random() < 0.2, **EXCLUSIVE)
        except StoreUnavailable:
            server.link.down = True

    async with anyio.create_task_group() as tasks:
        for minute in range(20):
            await anyio.sleep_until(minute * 60)
            for _ in range(4):
                tasks.start_soon(call)
    await anyio.sleep(100)
    rows = list(reversed(await world.list()))[:20]
    started = [f"{run.scheduled_at:%FT%TZ}" for run in world.starts]
    assert len(started) == len(set(started)) == len({run.fence for run in world.starts}) > 5
    for row in rows:
        assert row.outcome in (
            ("success", "lost") if row.scheduled_at in started else ("skipped", "not-started", "lost")
        )
