"""Tests that the console keeps order and drops lines instead of blocking."""

import logging
import os

from cronstable.system.console import Console, ConsoleHandler


def drained(fd: int) -> bytes:
    with os.fdopen(fd, "rb") as reader:
        return reader.read()


def test_writes_keep_their_order() -> None:
    reading, writing = os.pipe()
    console = Console(writing)
    for i in range(1000):
        console.write(b"%d\n" % i)
    console.close()
    os.close(writing)
    assert drained(reading) == b"".join(b"%d\n" % i for i in range(1000))


def test_two_consoles_on_one_pipe_keep_their_order() -> None:
    reading, writing = os.pipe()
    output = Console(writing)
    errors = Console(writing, after=output)
    line = b"x" * 1_000_000 + b"\n"
    errors.write(b"earlier\n")
    output.write(line)
    errors.write(b"result\n")
    with os.fdopen(reading, "rb") as reader:
        assert [reader.readline() for _ in range(3)] == [b"earlier\n", line, b"result\n"]
    output.close()
    errors.close()
    os.close(writing)


def test_output_is_written_before_a_later_message_to_another_file(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("cronstable.system.console.ORDER_TIMEOUT", 60)
    with (tmp_path / "out").open("wb") as out, (tmp_path / "log").open("wb") as log:
        output = Console(out.fileno())
        errors = Console(log.fileno(), after=output)
        output.write(b"output\n")
        errors.write(b"result\n")
        errors.close(60)
        assert (tmp_path / "out").read_bytes() == b"output\n"
        output.close()


def test_stalled_output_does_not_stop_a_log_with_its_own_reader() -> None:
    stalled, log = os.pipe(), os.pipe()
    output = Console(stalled[1])
    errors = Console(log[1], after=output)
    output.write(b"x" * 1_000_000)
    errors.write(b"result\n")
    errors.close(60)
    os.close(log[1])
    assert drained(log[0]) == b"result\n"
    os.close(stalled[0])
    output.close(60)
    os.close(stalled[1])


def test_a_stalled_reader_loses_lines_and_gets_a_notice() -> None:
    reading, writing = os.pipe()
    console = Console(writing, limit=1 << 20)
    chunk = b"x" * 4095 + b"\n"
    for _ in range(1000):
        console.write(chunk)
    assert console.congested
    got = b""
    while b"writes dropped" not in got:
        got += os.read(reading, 1 << 16)
        console.write(b"tail\n")
    console.close()
    os.close(writing)
    assert len(got) < 1000 * len(chunk)
    os.close(reading)


def test_a_reader_that_went_away_is_no_error() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    console = Console(writing)
    console.write(b"to nobody\n")
    console.close()
    os.close(writing)
    assert not console.congested


def test_a_log_record_becomes_a_line() -> None:
    reading, writing = os.pipe()
    console = Console(writing)
    handler = ConsoleHandler(console)
    handler.setFormatter(logging.Formatter("%(levelname)s %(message)s"))
    handler.emit(logging.LogRecord("x", logging.WARNING, __file__, 1, "disk %s", ("full",), None))
    console.close()
    os.close(writing)
    assert drained(reading) == b"WARNING disk full\n"
