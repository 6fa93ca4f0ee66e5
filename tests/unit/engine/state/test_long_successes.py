"""Which successes are kept, and with which a run is compared."""

import pytest

from cronstable.cron.lengths import DAY
from cronstable_daemon.engine.state.rules.long_successes import LongSuccess, find_longest, is_news, select_kept


def make(*pairs):
    return tuple(LongSuccess(int(day * DAY), seconds) for day, seconds in pairs)


@pytest.mark.parametrize(
    ("seen", "kept"),
    [
        ([(0, 50), (1, 60)], [(1, 60)]),
        ([(0, 90), (1, 20), (2, 60), (3, 30)], [(3, 30), (2, 60), (0, 90)]),
        ([(0.1, 90), (0.2, 60)], [(0.1, 90)]),
        ([(0, 90), (36, 20)], [(36, 20)]),
    ],
)
def test_a_success_is_kept_while_it_can_become_the_longest(seen, kept):
    assert select_kept(make(*seen)) == make(*kept)


@pytest.mark.parametrize(
    ("start", "last_success", "longest"), [(34, 33, 900), (36, 35, 200), (46, 45, 10), (46, 10, 200), (400, 10, 200)]
)
def test_a_success_expires_unless_it_is_the_last(start, last_success, longest):
    known = make((10, 200), (0, 900))
    assert find_longest(known, started_at=start * DAY, last_success=last_success * DAY) == longest


@pytest.mark.parametrize(("day", "seconds", "expected"), [(1, 105, False), (1, 120, True), (8, 50, True)])
def test_only_an_unusual_success_is_news(day, seconds, expected):
    assert is_news(*make((day, seconds)), make((0, 100))) == expected
