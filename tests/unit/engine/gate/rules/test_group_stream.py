import random

import pytest

from cronstable_daemon.engine.gate.rules.group_stream import TrimmedStream, trim_stream
from cronstable_daemon.engine.gate.rules.pause_set import applies_to
from cronstable_daemon.engine.gate.rules.pauses import (
    ALL_JOBS_LAYER,
    PauseChange,
    PauseInterval,
    make_change_id,
    sort_changes,
)
from cronstable_daemon.engine.gate.rules.protection import apply_protection

SIZE = 20


def make_change(order, until, *, names=(), patterns=(), layer="", is_protected=False):
    pause = None if until is None else PauseInterval(order, until)
    key = make_change_id(str(order), layer=layer, is_protected=is_protected and pause is not None)
    return PauseChange(key, order, order, pause, names, patterns)


def find_pauses_in_force(changes, job, now):
    layers = apply_protection(each for each in sort_changes(changes) if applies_to(each, job)).layers
    return {layer: pause for layer, pause in layers.pauses.items() if now < pause.until}


@pytest.mark.parametrize("seed", range(5))
def test_trimming_never_changes_what_is_paused(seed):
    rng, stream, everything, renewals = random.Random(seed), [], [], 0
    rare = [
        {"patterns": ("*",), "layer": ALL_JOBS_LAYER},
        {"patterns": ("a*",)},
        {"names": ("a1", "b")},
        {"names": ("a1", "a2")},
    ]
    for now in range(1, 200):
        selection = rng.choice(rare) if rng.random() < 0.1 else {"patterns": ("c*",)}
        until = rng.choice([None, now + 30, now + 10_000])
        everything.append(make_change(now, until, is_protected=rng.random() < 0.2, **selection))
        trimmed = trim_stream([*stream, everything[-1]], SIZE, now)
        stream = trimmed.changes
        renewals += len(trimmed.renewed)
        assert len(stream) <= SIZE
        for job in ("a1", "a2", "b", "c"):
            assert find_pauses_in_force(stream, job, now) == find_pauses_in_force(everything, job, now), (now, job)
    assert renewals


@pytest.mark.parametrize("selection", ["names", "patterns"])
def test_a_stream_of_nothing_but_pauses_in_force_drops_the_oldest_and_writes_nothing_again(selection):
    stream = [make_change(order, 10_000, **{selection: (f"job-{order}",)}) for order in range(SIZE + 1)]
    assert trim_stream(stream, SIZE, SIZE) == TrimmedStream(stream[1:], [])
