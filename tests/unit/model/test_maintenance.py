"""The times that maintenance windows cover."""

from datetime import datetime
from random import Random
from zoneinfo import ZoneInfo

import pytest

from cronstable.cron.forms import parse_schedule
from cronstable.model.maintenance import MUTE_TAIL, Window, WindowSet

HOUR = 3600
BERLIN = ZoneInfo("Europe/Berlin")


def window(schedule, length, name="a", **keys):
    return Window(name, parse_schedule(schedule, job_name=name, zone=BERLIN), length, **keys)


def to_time(text):
    return int(datetime.fromisoformat(f"2027-{text}").timestamp())


NIGHT = window("30 2 * * *", HOUR)
SPANS = {
    "its start": ([window("0 6 * * sun", 2 * HOUR)], "01-10T05:00Z", ("01-10T05:00Z", "01-10T07:00Z", "a")),
    "its end": ([window("0 6 * * sun", 2 * HOUR)], "01-10T07:00Z", None),
    "once": ([window({"at": "2027-03-01T10:00"}, HOUR)], "03-01T09:30Z", ("03-01T09:00Z", "03-01T10:00Z", "a")),
    "elapsed time": ([window("0 1 * * sun", 3 * HOUR)], "03-28T02:30Z", ("03-28T00:00Z", "03-28T03:00Z", "a")),
    "a skipped hour": ([NIGHT], "03-28T01:45Z", ("03-28T01:00Z", "03-28T02:00Z", "a")),
    "the first pass": ([NIGHT], "10-31T00:45Z", ("10-31T00:30Z", "10-31T01:30Z", "a")),
    "the second pass": ([NIGHT], "10-31T01:45Z", None),
    "itself": ([window("0 6-8 * * *", HOUR)], "01-10T06:30Z", ("01-10T05:00Z", "01-10T08:00Z", "a")),
    "adjoining": (
        [window("0 7 * * *", HOUR, "b"), window("0 6 * * *", HOUR)],
        "01-10T05:00Z",
        ("01-10T05:00Z", "01-10T07:00Z", "a, b"),
    ),
}


@pytest.mark.parametrize(("windows", "at", "expected"), SPANS.values(), ids=SPANS)
def test_the_span_of_a_time(windows, at, expected):
    span = WindowSet(windows).find_span(to_time(at))
    if expected is None:
        assert span is None
    else:
        start, end, name = expected
        assert (span.start, span.end, span.name) == (to_time(start), to_time(end), name)


@pytest.mark.parametrize("seed", range(10))
def test_spans_equal_the_covered_seconds_in_any_order_of_lookups(seed):
    random, first = Random(seed), to_time("01-10T00:00Z")
    windows = [window({"every": f"{random.randrange(15, 60)}s"}, random.randrange(1, 9), name) for name in "abc"]
    starts = ((each, at) for each in windows for at in each.schedule.fires(first - 200, first + 500, 1000))
    covered = {second for each, at in starts for second in range(at, at + each.length)}
    found, seconds = WindowSet(windows), range(first, first + 300)
    for at in random.sample(seconds, len(seconds)):
        span = found.find_span(at + 0.5)
        assert (span is not None) == (at in covered)
        assert span is None or covered.isdisjoint((span.start - 1, span.end))
        assert found.find_next(at).end > min(each for each in covered if each >= at)
    listed = {at for span in found.list_spans(first, seconds[-1]) for at in range(span.start, span.end)}
    assert listed.intersection(seconds) == covered.intersection(seconds)


def test_a_window_that_only_mutes_pauses_nothing_and_mutes_for_longer():
    windows, start = WindowSet([window({"at": "2027-03-01T10:00"}, HOUR, pauses=False)]), to_time("03-01T09:00Z")
    assert windows.pausing.find_next(start) is None
    assert windows.muting.find_span(start).end == start + HOUR + MUTE_TAIL
