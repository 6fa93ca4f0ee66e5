"""Tests that the console keeps order and drops lines only for a reader that has stopped."""

import logging
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from cronstable.model.runs import RunKey
from cronstable_daemon.system.console import BYTES_PER_RUN, SLOW_READER_FACTOR, STOPPED_AFTER, Console, ConsoleHandler
from tests.integration.daemon import DEADLINE, wait_until

CHATTY, QUIET = RunKey("1", "export", None), RunKey("2", "ping", None)
LINE = b"x" * 4095 + b"\n"


@pytest.fixture
def clock(monkeypatch):
    """A list with the console's time, and with the times that it has read."""
    times = [0.0]

    def read():
        times.append(times[0])
        return times[0]

    monkeypatch.setattr("cronstable_daemon.system.console.read_monotonic", read)
    return times


def read_rest(console, reading):
    with ThreadPoolExecutor() as pool:
        got = pool.submit(drained, reading)
        console.flush(DEADLINE)
        console.close()
        os.close(console.fd)
    return got.result()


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
    monkeypatch.setattr("cronstable_daemon.system.console.ORDER_TIMEOUT", 60)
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


def test_a_slow_reader_loses_nothing_and_only_the_chatty_run_waits(clock) -> None:
    reading, writing = os.pipe()
    console = Console(writing, limit=BYTES_PER_RUN)
    for _ in range(1000):
        console.write(LINE, CHATTY)
    console.write(b"pong\n", QUIET)
    assert (console.must_wait(CHATTY.run_id), console.must_wait(QUIET.run_id)) == (True, False)
    assert read_rest(console, reading) == 1000 * LINE + b"pong\n"
    assert (console.must_wait(CHATTY.run_id), console.take_losses()) == (False, set())


def test_a_reader_that_has_stopped_loses_lines_and_gets_a_notice(clock) -> None:
    reading, writing = os.pipe()
    console = Console(writing, limit=BYTES_PER_RUN)
    console.write(300 * LINE, CHATTY)
    wait_until(lambda: len(clock) > 2, DEADLINE, "the write of the second piece, which fills the pipe")
    clock[0] = STOPPED_AFTER + 1
    console.write(LINE, CHATTY)
    assert (console.must_wait(CHATTY.run_id), console.take_losses()) == (False, {"export"})
    with os.fdopen(reading, "rb") as reader:
        assert reader.read(300 * len(LINE)) == 300 * LINE
        assert reader.readline().endswith(b"lines of export are missing\n")
    console.close()
    os.close(writing)


def test_short_runs_that_outpace_a_slow_reader_do_not_fill_the_memory(clock) -> None:
    reading, writing = os.pipe()
    console = Console(writing, limit=10 * len(LINE))
    for number in range(1000):
        console.write(LINE, RunKey(str(number), "ping", None))
    assert console.take_losses() == {"ping"}
    assert 10 * SLOW_READER_FACTOR <= read_rest(console, reading).count(LINE) < 500


def test_a_reader_that_went_away_is_no_error() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    console = Console(writing)
    console.write(300 * LINE, CHATTY)
    console.close()
    os.close(writing)
    assert not console.must_wait(CHATTY.run_id)


def test_a_log_record_becomes_a_line() -> None:
    reading, writing = os.pipe()
    console = Console(writing)
    handler = ConsoleHandler(console)
    handler.setFormatter(logging.Formatter("%(levelname)s %(message)s"))
    handler.emit(logging.LogRecord("x", logging.WARNING, __file__, 1, "disk %s", ("full",), None))
    console.close()
    os.close(writing)
    assert drained(reading) == b"WARNING disk full\n"
