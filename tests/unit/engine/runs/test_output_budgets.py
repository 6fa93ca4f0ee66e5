"""Tests that the holders of a run's output bound it in bytes."""

import logging
from types import SimpleNamespace

import anyio
import pytest

from cronstable.model.events import RunFinished
from cronstable.model.job_names import JobNames
from cronstable.model.output import BYTES_PER_QUEUE, DISCARDED, measure_output, truncate_output
from cronstable.model.redaction import Mask
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.system.clock import SystemClock
from cronstable.system.event_bus import EventBus
from cronstable_daemon.engine.memory.capture import SAVED_CHARACTERS, StreamCapture
from cronstable_daemon.engine.memory.recent_runs import OUTPUT_BYTES_IN_TOTAL, OUTPUT_BYTES_PER_JOB, RecentRuns
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.engine.state.write_queue import Write, WriteQueue
from cronstable_daemon.system.delivery_queue import DeliveryQueue

pytestmark = pytest.mark.anyio

MEGABYTE = "x" * 1_000_000
CURRENT = SimpleNamespace(node="a", jobs={}, names=JobNames())
LOG = logging.getLogger("test")


def make_run(job, number, stdout=MEGABYTE, outcome=Outcome.FAILURE):
    return RunRecord(RunKey(f"{job}-{number}", job, None), outcome, 1, number, number, 0, stdout=stdout)


def save(text, chunk):
    stream, data = StreamCapture(4096, 1 << 24, Mask(()).apply), text.encode()
    for start in range(0, len(data), chunk):
        stream.feed(data[start : start + chunk])
    stream.finish()
    return stream.text()


@pytest.mark.parametrize(("length", "count"), [(1_000_000, 5), (5_000_000, 1), (1_000, 4_000)])
def test_a_run_saves_the_start_and_end_of_large_output(length, count):
    text = "first\n" + ("x" * length + "\n") * count + "last"
    saved = save(text, 65_536)
    assert saved == save(text, len(text))
    assert SAVED_CHARACTERS <= len(saved) < SAVED_CHARACTERS + 100
    assert saved.startswith("first\n")
    assert saved.endswith(text[-500_000:])
    assert "discarded ...]" in saved


def test_output_within_the_limits_is_saved_whole():
    text = MEGABYTE + "\n" + "short\n" * 4095
    assert save(text, 65_536) == text


@pytest.mark.parametrize(("suffix", "kept"), [("", 8), ("€", 4), ("🙂", 2)])
async def test_the_oldest_runs_of_a_job_lose_their_output(suffix, kept):
    recent, text = RecentRuns(SystemClock(), CURRENT), MEGABYTE + suffix
    for number in range(30):
        recent.add(make_run("job", number, text))
    rows = recent.get_history()["job"]
    assert [row.stdout for row in rows] == [DISCARDED] * (20 - kept) + [text] * kept
    assert sum(map(measure_output, rows)) <= OUTPUT_BYTES_PER_JOB


@pytest.mark.parametrize("skips", [0, 20])
async def test_the_total_budget_covers_last_runs_and_spares_quiet_jobs(skips):
    recent = RecentRuns(SystemClock(), CURRENT)
    recent.add(make_run("backup", 0, "disk full"))
    for job in map(str, range(50)):
        recent.add(make_run(job, 0))
        for number in range(skips):
            recent.add(make_run(job, number + 1, None, Outcome.SKIPPED))
    last_runs = recent.get_last_runs()
    assert 30_000_000 < sum(measure_output(last.run) for last in last_runs.values()) <= OUTPUT_BYTES_IN_TOTAL
    assert all(last.judged is last.run for last in last_runs.values())
    assert last_runs["backup"].run.stdout == "disk full"
    recent.forget(())
    recent.add(make_run("new", 0))
    assert recent.get_last_runs()["new"].run.stdout == MEGABYTE


async def test_a_slow_subscriber_gets_every_run_with_the_end_of_its_output():
    bus, records = EventBus(LOG), []

    async def read():
        events = bus.subscribe()
        records.extend([(await anext(events)).record for _ in range(30)])
        await events.aclose()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(read)
        await anyio.wait_all_tasks_blocked()
        for number in range(30):
            bus.emit(RunFinished(make_run("job", number)))
    assert records[0].stdout == MEGABYTE
    assert sum(map(measure_output, records)) < BYTES_PER_QUEUE + 2_000_000
    assert truncate_output(records[-1].stdout) == truncate_output(MEGABYTE)


async def test_a_write_queue_full_of_output_still_takes_other_records():
    queue, data = WriteQueue(), bytes(1 << 20)
    assert sum(queue.add(Write(WriteKind.LOG, "logs", data)) for _ in range(100)) == 64
    queue.settle(queue.take_batch(1, 1)[0], is_stored=True)
    assert queue.add(Write(WriteKind.LOG, "logs", data))
    assert queue.add(Write(WriteKind.RUN_RECORD, "runs", b"{}"))


async def test_a_delivery_queue_is_bounded_in_bytes():
    async with anyio.create_task_group() as tasks:
        queue = DeliveryQueue("output", tasks=tasks, clock=SystemClock(), log=LOG, deadline=60)
        for _ in range(2):
            for _ in range(5):
                queue.submit("job", anyio.lowlevel.checkpoint, 16 << 20)
            await queue.finish()
    assert queue.dropped == 2
