import math

import pytest

from cronstable_daemon.engine.gate.rules.pauses import (
    ALL_JOBS_LAYER,
    PauseChange,
    PauseInterval,
    add_up,
    decode_changes,
    encode_change,
    make_change_id,
)
from cronstable_daemon.engine.gate.rules.protection import apply_protection

SENDERS = {
    "name": {"names": ("job",)},
    "all": {"patterns": ("*",)},
    "yes": {"patterns": ("*",)},
    "team-name": {"names": ("job",), "limited": True},
    "team-all": {"patterns": ("j*",), "limited": True},
}
LAYERS = {"all": ALL_JOBS_LAYER, "team-all": "by team"}


def parse_changes(story):
    """Yield a change for each hour from 1 on. A number is the end of a pause, and ``!`` protects the pause."""
    for hour, step in enumerate(story.split(", "), 1):
        sender, end = step.split()
        pause = None if end == "resume" else PauseInterval(hour, int(end.rstrip("!")))
        key = make_change_id(str(hour), layer=LAYERS.get(sender, ""), is_protected=end.endswith("!"))
        yield PauseChange(key, hour, hour, pause, **SENDERS[sender])


@pytest.mark.parametrize(
    ("story", "paused", "protected_until"),
    [
        ("name 50, all 60, all 80, all resume", [(1, 2), (2, 3), (3, 4), (4, 50)], None),
        ("name 90, all 60, all resume, all resume", [(1, 90)], None),
        ("name 3, all 60, all 80, all resume", [(1, 2), (2, 3), (3, 4)], None),
        ("name 50, all 60, all 40", [(1, 2), (2, 3), (3, 50)], None),
        ("all 60, name 50, all resume", [(1, 2), (2, 50)], None),
        ("name 50, all 60, name resume, all resume", [(1, 2), (2, 3)], None),
        ("name 50, all 60, yes resume", [(1, 2), (2, 3)], None),
        ("name 90, yes 60, all resume", [(1, 2), (2, 3)], None),
        ("team-all 50, all 60, all resume", [(1, 2), (2, 3), (3, 50)], None),
        ("all 60, team-all 90, team-all resume", [(1, 2), (2, 3), (3, 60)], None),
        ("name 50!, all 60!, all resume, team-name resume", [(1, 2), (2, 3), (3, 50)], 50),
        ("name 90, all 60!, team-name resume", [(1, 90)], 60),
        ("all 60!, team-name 90, all resume", [(1, 2), (2, 90)], None),
        ("name 50!, yes 60, all resume, team-name 9", [(1, 2), (2, 3), (4, 9)], None),
    ],
)
def test_a_pause_for_all_jobs_leaves_the_other_pauses_of_a_job(story, paused, protected_until):
    given = list(parse_changes(story))
    for changes in (given, decode_changes(map(encode_change, given))):
        valid = apply_protection(changes)
        assert [(each.since, each.until) for each in add_up(valid.changes, math.inf)] == paused
        assert getattr(valid.layers.protected, "until", None) == protected_until


@pytest.mark.parametrize("is_protected", [False, True])
@pytest.mark.parametrize("layer", ["", ALL_JOBS_LAYER, "by [web]", "by x-protected", "by ]-protected"])
def test_the_id_alone_has_the_layer_and_the_protection(layer, is_protected):
    change = PauseChange(make_change_id("0a1b2c", layer=layer, is_protected=is_protected), 1, 1)
    assert (change.layer, change.is_protected) == (layer, is_protected)
