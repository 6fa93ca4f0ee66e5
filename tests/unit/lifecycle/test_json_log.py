"""Tests the JSON log format, which has one object per line."""

import json
import logging
import sys

import pytest

from cronstable.model.runs import RunKey
from cronstable_daemon.engine.memory.capture import LineBatch, format_prefix
from cronstable_daemon.lifecycle.json_log import MAX_NESTED_DEPTH, MAX_NESTED_LENGTH, JsonLog

KEY = RunKey("r1", "a", 60, attempt=2)


def test_a_record_is_one_line_with_utc_time_level_logger_and_message() -> None:
    record = logging.LogRecord("cronstable", logging.WARNING, "f", 1, "job %s:\nfailed", ("ä",), None)
    record.created = 1_800_000_000.25
    text = JsonLog("host").format(record)
    assert "\n" not in text
    assert json.loads(text) == {
        "time": "2027-01-15T08:00:00.250Z",
        "level": "warning",
        "logger": "cronstable",
        "message": "job ä:\nfailed",
        "job": "ä",
        "node": "host",
    }


def test_an_exception_is_a_part_of_its_record() -> None:
    try:
        raise ValueError("bad")
    except ValueError:
        record = logging.LogRecord("x", logging.ERROR, "f", 1, "oops", (), sys.exc_info())
    text = JsonLog("host").format(record)
    assert "\n" not in text
    assert "ValueError: bad" in json.loads(text)["exception"]


def test_each_line_of_output_is_an_object_and_has_no_prefix() -> None:
    batch = LineBatch(KEY, "stdout", "[a stdout] ", 7, ["one", 'two "\ufffd'], 1_800_000_000.0)
    lines = [json.loads(line) for line in JsonLog("host").format_lines(batch).splitlines()]
    head = {"time": "2027-01-15T08:00:00.000Z", "job": "a", "run_id": "r1", "attempt": 2, "stream": "stdout"}
    head |= {"scheduled_at": "1970-01-01T00:01:00Z", "node": "host"}
    assert lines == [{**head, "number": 7, "line": "one"}, {**head, "number": 8, "line": 'two "\ufffd'}]


def test_an_empty_stream_prefix_passes_lines_through_as_they_are() -> None:
    batch = LineBatch(KEY, "stdout", format_prefix("", "a", "stdout"), 1, ['{"level":"info"}', "x"], 0.0)
    assert batch.format_text() == '{"level":"info"}\nx\n'


def format_line(text: str) -> dict[str, object]:
    line = JsonLog("host").format_lines(LineBatch(KEY, "stdout", "", 1, [text], 0.0))
    assert (line.count("\n"), line.isascii()) == (1, True)
    entry: dict[str, object] = json.loads(line, parse_constant=pytest.fail)
    return entry


def nest(levels: int) -> str:
    return '{"a":' * levels + "1" + "}" * levels


@pytest.mark.parametrize("text", ['{"job": "b", "node": 1, "line": [2]}', ' {"ä": "\\ud800"} ', nest(MAX_NESTED_DEPTH)])
def test_a_json_object_is_nested_and_replaces_no_field(text: str) -> None:
    assert format_line(text) == format_line("") | {"line": text, "data": json.loads(text)}


@pytest.mark.parametrize(
    "text",
    [
        *("[1]", '{"a": 1} {"b": 2}', '{"a": 1}, "job": "b"', "{'a': 1}", '{"a": NaN}', '{"a": 1e999}'),
        pytest.param(nest(MAX_NESTED_DEPTH + 1), id="deep"),
        pytest.param('{"a":' + "[" * 60_000, id="bottomless"),
        pytest.param('{"a": ' + "9" * 5000 + "}", id="digits"),
        pytest.param(json.dumps({"a": "x" * MAX_NESTED_LENGTH}), id="long"),
    ],
)
def test_any_other_line_stays_text(text: str) -> None:
    assert format_line(text) == format_line("") | {"line": text}
