"""Times in query parameters."""

from types import SimpleNamespace

import pytest

from cronstable_daemon.builtin.web.server.responses import LAST_TIME, ApiError, parse_time


def parse(text):
    return parse_time(SimpleNamespace(query={"at": text}), "at")


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("60", 60),
        ("1970-01-01t00:01:00.9z", 60),
        ("1970-01-01T01:01:00 01:00", 60),
        ("1969-12-31T23:01:00-01:00", 60),
        ("1970-01-01T00:00:00+01:00", -3600),
        ("2099-12-31T23:59:59-01:00", LAST_TIME + 3600),
        ("2100-01-01T00:59:59+01:00", LAST_TIME),
    ],
)
def test_a_time_is_unix_seconds_or_has_an_offset(text, at):
    assert parse(text) == at


@pytest.mark.parametrize(
    "text", ["", "today", "-1", "2026-01-01T00:00", "0001-01-01T00:00+01:00", "2100-01-01T00:00Z", "9" * 11]
)
def test_any_other_time_is_refused(text):
    with pytest.raises(ApiError, match="at must be a time from 1970 to 2099"):
        parse(text)
