"""What maintenance windows change in the rules of the monitors."""

from datetime import UTC

import pytest

from cronstable.api import Member, parse_schedule_text
from cronstable.model.maintenance import Window, WindowSet
from cronstable_daemon.engine.gate.rules.pauses import PauseInterval
from cronstable_daemon.features.monitors.rules.silences import Announced, excuse_replaced, find_change, note_count
from cronstable_daemon.features.monitors.rules.sla_times import add_windows, count_paused

HOUR = 3600
SIX_TO_EIGHT = WindowSet([Window("database", parse_schedule_text("0 6 * * *", job_name="", zone=UTC), 2 * HOUR)])


@pytest.mark.parametrize(
    ("pauses", "since", "until", "hours"),
    [
        ([], 0, 5, 0),
        ([], 0, 7, 1),
        ([], 7, 55, 4),
        ([(7, 10)], 0, 24, 4),
        ([(5, 9)], 0, 24, 4),
        ([(1, 2)], 0, 24, 3),
        ([(1, 2)], 0, 5, 1),
    ],
)
def test_an_hour_that_is_paused_and_in_a_window_counts_once(pauses, since, until, hours):
    paused = [PauseInterval(start * HOUR, end * HOUR) for start, end in pauses]
    stops = add_windows(paused, SIX_TO_EIGHT, since * HOUR, until * HOUR)
    assert count_paused(stops, since * HOUR, until * HOUR) == hours * HOUR


@pytest.mark.parametrize(
    ("up_before", "last_contact", "gone"),
    [
        (2, 7 * HOUR, []),
        (2, 6 * HOUR - 20, []),
        (3, 7 * HOUR, ["old"]),
        (0, 7 * HOUR, ["old"]),
        (2, 12 * HOUR, ["old"]),
    ],
)
def test_only_a_node_that_was_replaced_in_a_window_is_no_news(up_before, last_contact, gone):
    members = {
        "a": Member("a", "up"),
        "b": Member("b", "up"),
        "old": Member("old", "silent", last_contact=last_contact),
    }
    before = Announced(up=up_before)
    assert note_count(find_change(before, [], []), members).after == before
    change = note_count(excuse_replaced(find_change(before, ["old"], []), members, SIX_TO_EIGHT), members)
    assert (change.gone, change.after) == (gone, Announced(("old",), up=2))
