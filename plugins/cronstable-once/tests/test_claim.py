"""Servers that share a store, on virtual time, with faults."""

import functools
import itertools
import logging
import random
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime

import anyio
import pytest
from cronstable_once import CallRefused
from cronstable_once.claim import Claim, Result
from cronstable_once.documents import Documents
from cronstable_once.listing import format_table, read_rows
from cronstable_once.records import RECORDS_PER_SHARD, SHARDS, Outcome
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
    """A ``ConfiguredStore`` with its own clock and faults."""

    slot_ttl = 30.0

    def __init__(self, world, skew=0.0, plan=None):
        self.world, self.skew, self.clock, self.ids = world, skew, self, world.ids
        self.link = FaultyStateStore(world, plan or {}, self)

    def now(self):
        return Instant(wall=NIGHT + anyio.current_time() + self.skew, boot=anyio.current_time())

    async def sleep(self, seconds):
        await anyio.sleep(seconds)

    @asynccontextmanager
    async def open(self, log):
        yield self.link, await self.link.open()

    async def call(self, lasts=1.0, name="job", at=None, dies=False, **options):
        """Make a call, and return its run or None. A server that ``dies`` never reaches the store after its start."""
        defaults = {"schedule": "0 2 * * *", "timezone": "UTC", "no_overlap": False, "run_anyway": False}
        at = at and datetime.fromtimestamp(at, UTC)
        request, runs = build_request(name, scheduled_at=at, tolerance=600, **defaults | options), []

        async def work(run):
            runs.append(run)
            self.world.starts.append(run)
            self.link.down |= dies
            await anyio.sleep(lasts)
            return Result(Outcome.SUCCESS, exit_code=0)

        async with aclosing(Documents(self, logging.getLogger())) as documents:
            await Claim(request, self.now().wall, self, documents).run(work)
        return runs[0] if runs else None


@pytest.fixture
def world():
    return World()


@virtual
async def test_one_of_many_starts_even_if_some_come_after_its_end(world, caplog):
    async with anyio.create_task_group() as tasks:
        for skew in (-300, -1, 0, 0, 1, 300):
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
        with pytest.raises(CallRefused, match=r"in UTC would repeat .* in Europe/Berlin"):
            await Server(world).call(run_anyway=True)
    assert await world.list_outcomes() == ["success"] * 3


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
        tasks.start_soon(call, "5 2 * * *")
    assert len(world.starts) == len(refused) == 1


@pytest.mark.parametrize("hour", [1, 3])
@virtual
async def test_an_edited_schedule_costs_no_night(world, hour):
    await Server(world).call()
    await anyio.sleep_until(DAY + (hour - 2) * 3600)
    assert await Server(world).call(schedule=f"0 {hour} * * *")
    assert await world.list_outcomes() == ["success"] * 2


@virtual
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


@pytest.mark.parametrize("skew", [-500, 0, 500])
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
        server = Server(world, draw.uniform(-15, 15), lambda *_: draw.choice(faults))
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
