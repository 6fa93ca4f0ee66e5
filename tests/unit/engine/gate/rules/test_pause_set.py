import random

import pytest
from msgspec.structs import replace

from cronstable_daemon.engine.gate.rules.pause_set import (
    KEPT_FOR,
    PAUSE_SET_BYTES,
    PauseSet,
    applies_to,
    measure,
    merge,
)
from cronstable_daemon.engine.gate.rules.pauses import (
    ALL_JOBS_LAYER,
    PROTECTED_MARK,
    PauseChange,
    PauseInterval,
    make_change_id,
)
from cronstable_daemon.engine.gate.rules.protection import apply_protection


def make_change(order, job, until=None):
    pause = None if until is None else PauseInterval(order, until, "x" * 500)
    return PauseChange(f"id-{order}", order, order, pause, *(((), (job,)) if "*" in job else ((job,), ())))


def is_paused(changes, job, now):
    last = next((change for change in reversed(changes) if applies_to(change, job)), None)
    return last is not None and last.is_in_force(now)


def test_shrinking_and_stale_copies_never_change_what_is_paused():
    rng, pause_set, everything, copies = random.Random(1), PauseSet(), [], []
    for now in range(1, 200):
        job = rng.choice([f"job-{now}", f"job-{now - 1}", f"job-{rng.randrange(now)}", f"job-{now // 10}*"])
        everything.append(make_change(now, job, rng.choice([None, None, now + 5, now + 10_000])))
        pause_set = merge(pause_set, PauseSet((everything[-1],)), now)
        copies.append(pause_set)
        pause_set = merge(pause_set, rng.choice(copies), now)
    assert pause_set.floor
    for job in (f"job-{index}" for index in range(200)):
        assert is_paused(pause_set.changes, job, now) == is_paused(everything, job, now), job


def test_the_history_of_one_job_stays_within_the_size_limit():
    pause_set = PauseSet()
    for now in range(1, 100):
        pause_set = merge(pause_set, PauseSet((make_change(now, "job", now + 10_000 if now % 2 else None),)), now)
    assert (sum(map(measure, pause_set.changes)) <= PAUSE_SET_BYTES, pause_set.floor) == (True, 0)


def test_an_old_resume_stays_as_long_as_the_pause_that_it_ended():
    pause_set = PauseSet((make_change(1, "job", 3 * KEPT_FOR), make_change(2, "job"), make_change(3, "other")))
    assert merge(pause_set, PauseSet(), 2 * KEPT_FOR).changes == pause_set.changes[:2]
    assert merge(pause_set, PauseSet(), 4 * KEPT_FOR) == PauseSet()


def test_shrinking_neither_ends_a_protection_nor_brings_one_back():
    rng, pause_set, everything = random.Random(1), PauseSet(), []
    for now in range(1, 400):
        if now % 40 == 1:
            change = replace(make_change(now, "job", 5000), id=f"{now}{PROTECTED_MARK}")
        elif now % 40 == 2:
            change = make_change(now, "job", rng.choice([None, 4000, 6000]))
        else:
            change = replace(make_change(now, "job", 7000 + now), limited=True)
        everything.append(change)
        pause_set = merge(pause_set, PauseSet((change,)), now)
        assert apply_protection(pause_set.changes).layers == apply_protection(everything).layers, now
        assert sum(map(measure, pause_set.changes)) <= PAUSE_SET_BYTES


@pytest.mark.parametrize("seed", range(3))
def test_shrinking_keeps_the_pauses_of_each_layer(seed):
    rng, pause_set, everything = random.Random(seed), PauseSet(), []

    def find_layers(changes, job):
        return apply_protection(each for each in changes if applies_to(each, job)).layers

    for now in range(1, 200):
        job, layer = rng.choice([*[("*", ALL_JOBS_LAYER)] * 4, ("c*", "by team"), ("a", ""), ("b", ""), ("c*", "")])
        change = make_change(now, job, rng.choice([None, now + 1000, now + 10_000]))
        is_protected = change.pause is not None and rng.random() < 0.2
        change = replace(change, id=make_change_id(str(now), layer=layer, is_protected=is_protected))
        everything.append(change)
        pause_set = merge(pause_set, PauseSet((change,)), now)
        assert sum(map(measure, pause_set.changes)) <= PAUSE_SET_BYTES
        for name in "abcd":
            assert find_layers(pause_set.changes, name) == find_layers(everything, name), (now, name)
