"""The queue of due occurrences: order, replay, clock jumps and reloads."""

from datetime import UTC

import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from cronstable_daemon.engine.occurrences.due import Batch, DueQueue

MINUTE = 60
NOON = 1_800_000_000 - 1_800_000_000 % 86_400 + 12 * 3600


def job(name: str, schedule: str = "* * * * *", *, enabled: bool = True, command: str = "true") -> Job:
    return Job(name, command, Schedule.parse(schedule, job_name=name, zone=UTC), JobOptions(enabled=enabled))


def list_due(batch: Batch) -> list[list[tuple[str, int]]]:
    return [[(d.job.name, d.scheduled_at - NOON) for d in due] for due in batch.rounds]


def make_queue(wall: float, *jobs: Job) -> DueQueue:
    queue = DueQueue()
    queue.load(jobs, wall)
    return queue


def test_the_occurrence_in_progress_at_start_never_fires() -> None:
    queue = make_queue(NOON, job("a"))
    assert queue.next_at == NOON + MINUTE
    assert list_due(queue.take(NOON + 0.5)) == []


def test_an_occurrence_is_handed_out_once() -> None:
    queue = make_queue(NOON - 1, job("a"))
    assert list_due(queue.take(NOON)) == [[("a", 0)]]
    assert list_due(queue.take(NOON)) == []


def test_jobs_due_at_one_instant_come_in_configuration_order_in_one_round() -> None:
    queue = make_queue(NOON - 1, job("z"), job("a"), job("m"))
    assert list_due(queue.take(NOON)) == [[("z", 0), ("a", 0), ("m", 0)]]


def test_a_slow_pass_replays_each_missed_occurrence_in_successive_rounds() -> None:
    queue = make_queue(NOON - 1, job("tick", "* * * * * * *"))
    assert list_due(queue.take(NOON + 2.4)) == [[("tick", 0)], [("tick", 1)], [("tick", 2)]]


def test_a_backward_step_defers_and_never_fires_an_occurrence_again() -> None:
    queue = make_queue(NOON - 1, job("a"))
    queue.take(NOON)
    assert list_due(queue.take(NOON - 3600)) == []
    assert list_due(queue.take(NOON)) == []
    assert list_due(queue.take(NOON + MINUTE)) == [[("a", MINUTE)]]


def test_long_suspend_reports_old_occurrences_as_missed() -> None:
    queue = make_queue(NOON - 1, job("a"))
    batch = queue.take(NOON + 7200 + 30)
    assert list_due(batch) == []
    assert [(m.job.name, m.first - NOON, m.last - NOON) for m in batch.missed] == [("a", 0, 7200)]
    assert queue.next_at == NOON + 7260


def test_after_a_suspend_only_the_newest_occurrence_runs_and_only_if_it_is_recent() -> None:
    queue = make_queue(NOON - 1, job("a"))
    batch = queue.take(NOON + 7200 + 4)
    assert list_due(batch) == [[("a", 7200)]]
    assert [(m.first - NOON, m.last - NOON) for m in batch.missed] == [(0, 7140)]


def test_a_per_second_job_runs_once_and_not_in_a_burst_after_a_gap() -> None:
    queue = make_queue(NOON - 1, job("tick", "* * * * * * *"))
    assert list_due(queue.take(NOON + 15.2)) == [[("tick", 15)]]


def test_a_reload_that_keeps_the_schedule_keeps_the_next_fire_even_on_the_very_minute() -> None:
    queue = make_queue(NOON - 30, job("a"))
    queue.load([job("a", command="other")], NOON + 0.2)
    (due,) = queue.take(NOON + 0.3).rounds
    assert [(d.scheduled_at - NOON, d.job.command) for d in due] == [(0, "other")]


def test_a_reload_that_changes_the_schedule_keeps_a_due_time_only_if_both_have_it() -> None:
    queue = make_queue(NOON - 30, job("a"), job("b", "1 * * * *"))
    queue.load([job("a", "*/5 * * * *"), job("b", "*/5 * * * *")], NOON + 0.2)
    assert queue.get_next_occurrences() == {"a": NOON, "b": NOON + 300}


def test_a_changed_schedule_never_fires_an_occurrence_again_that_the_job_already_had() -> None:
    queue = make_queue(NOON - 1, job("a"))
    queue.take(NOON)
    queue.load([job("a", "*/1 * * * *")], NOON - 5)
    assert queue.next_at == NOON + MINUTE


def test_a_removed_job_is_never_due_again() -> None:
    queue = make_queue(NOON - 1, job("a"), job("b"))
    queue.load([job("b")], NOON - 1)
    assert list_due(queue.take(NOON)) == [[("b", 0)]]


@pytest.mark.parametrize("quiet", [job("off", enabled=False), job("boot", "@reboot"), job("never", "0 0 31 2 *")])
def test_unscheduled_jobs_cause_no_wakeup(quiet: Job) -> None:
    queue = make_queue(NOON, quiet)
    assert queue.next_at is None
    assert list_due(queue.take(NOON + 86_400)) == []


def test_a_clock_that_was_wrong_by_a_year_does_not_silence_jobs_for_a_year() -> None:
    queue = make_queue(NOON + 366 * 86_400, job("a"))
    queue.reseed(NOON)
    assert queue.next_at == NOON + MINUTE


@pytest.mark.parametrize(("busy", "due"), [(0, ["tick"]), (20, ["rare", "tick"])])
def test_a_rare_job_is_not_missed_because_the_scheduler_was_busy(busy: float, due: list[str]) -> None:
    queue = make_queue(NOON - 1, job("tick", "* * * * * * *"), job("rare"))
    batch = queue.take(NOON + 20, busy)
    assert [name for name, _ in list_due(batch)[0]] == due
    assert [each.job.name for each in batch.missed] == ["tick", "rare"][: 3 - len(due)]
