"""Tests splitting, decoding and limiting captured output."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.model.redaction import Mask
from cronstable.model.runs import Line, RunKey
from cronstable_daemon.engine.memory.capture import CONTEXT_BYTES, LineBatch, StreamCapture, format_prefix

KEY = RunKey("r", "job", 60)
NO_MASK = Mask(()).apply
SECRET = "hunter-2222-secret"


def capture(*chunks: bytes, limit: int = 100, longest: int = 1 << 24) -> tuple[list[str], StreamCapture]:
    stream = StreamCapture(limit, longest, NO_MASK)
    lines = [line for chunk in chunks for line in stream.feed(chunk)]
    return lines + stream.finish(), stream


def test_a_line_comes_out_when_it_is_complete() -> None:
    stream = StreamCapture(10, 100, NO_MASK)
    assert stream.feed(b"one\ntw") == ["one"]
    assert stream.feed(b"o\n") == ["two"]
    assert stream.finish() == []


def test_a_last_line_without_ending_counts_and_stays_without_ending() -> None:
    lines, stream = capture(b"x\ny")
    assert lines == ["x", "y"]
    assert stream.text() == "x\ny"


def test_a_single_line_without_ending_stays_so() -> None:
    assert capture(b"done", limit=4096)[1].text() == "done"


def test_windows_line_endings_are_stripped_wherever_chunks_end() -> None:
    assert capture(b"a\r", b"\nb\r\n", b"c\r\n")[0] == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("data", "line"),
    [
        (b"10%\r20%\n", "20%"),
        (b"\r100 left\r9 left\r\r\n", "9 left"),
        (b"10%\r\x1b[K\x1b[32mdone\x1b[0m", "\x1b[K\x1b[32mdone\x1b[0m"),
        (b"error\r     \r\x1b[K\n", "error"),
        (b"99%\r", "99%"),
    ],
)
def test_a_carriage_return_redraws_the_line(data, line):
    lines, stream = capture(data)
    assert (lines, stream.text().rstrip("\n")) == ([line], line)


@pytest.mark.parametrize(
    ("secrets", "shown"),
    [
        ([], ["2", "2%", "2%", "3% hunter-22", f"3% {SECRET} ", f"3% {SECRET} ä"]),
        ([SECRET], ["1%", "1%", "2%", "2%", "2%", "3% [redacted] ä"]),
    ],
)
def test_a_line_that_is_being_redrawn_has_a_state_until_it_ends(secrets, shown):
    stream, states = StreamCapture(10, 100, Mask(secrets).apply), []
    for data in (b"1%", b"\r2", b"%", b"\r", b"3% hunter-22", b"22-secret \xc3", b"\xa4\r" + b"x" * 50, b"\n"):
        stream.feed(data)
        states.append(stream.format_unfinished(40))
    assert states == [None, *shown, None]


def test_the_states_of_a_progress_bar_do_not_count_for_its_length():
    lines, stream = capture(*(b"\rrecord %d" % n for n in range(1000)), b" failed\n", longest=20)
    assert (lines, stream.overlong) == (["record 999 failed"], 0)


def test_undecodable_bytes_are_replaced() -> None:
    assert capture(b"\xff\xfe ok\n")[0] == ["\ufffd\ufffd ok"]


def test_a_character_split_across_chunks_is_decoded() -> None:
    assert capture(b"\xc3", b"\xa4\n")[0] == ["ä"]


def test_a_cut_character_at_a_line_end_does_not_swallow_the_ending() -> None:
    assert capture(b"\xe2\x82\nnext\n")[0] == ["\ufffd", "next"]


@pytest.mark.parametrize(
    ("limit", "text"),
    [
        (0, "[.... 6 lines discarded ...]\n"),
        (1, "[.... 5 lines discarded ...]\n6\n"),
        (2, "1\n[.... 4 lines discarded ...]\n6\n"),
        (3, "1\n[.... 3 lines discarded ...]\n5\n6\n"),
        (5, "1\n2\n[.... 1 lines discarded ...]\n4\n5\n6\n"),
        (6, "1\n2\n3\n4\n5\n6\n"),
        (7, "1\n2\n3\n4\n5\n6\n"),
    ],
)
def test_the_head_and_tail_of_long_output_are_kept(limit: int, text: str) -> None:
    _, stream = capture(b"1\n2\n3\n", b"4\n5\n", b"6\n", limit=limit)
    assert stream.text() == text
    assert stream.produced == 6


def test_a_silent_stream_keeps_nothing() -> None:
    _, stream = capture()
    assert (stream.text(), stream.produced) == ("", 0)


def test_an_empty_line_is_output() -> None:
    assert capture(b"\n")[1].produced == 1


@pytest.mark.parametrize(
    ("chunks", "cut", "end"),
    [
        ([b"ok\n123456\nend\n"], 1, "23456"),
        ([b"ok\n12345", b"6\nend\n"], 1, "23456"),
        ([b"ok\n123456789", b"123456789", b"1\nend\n"], 14, "67891"),
        ([b"ok\n123456\r", b"\nend\n"], 1, "23456"),
        (["ok\näää\nend\n".encode()], 1, "ää"),
    ],
)
def test_a_line_that_is_too_long_keeps_its_end_and_is_counted(chunks, cut, end):
    lines, stream = capture(*chunks, longest=5)
    assert lines == ["ok", f"[.... {cut} bytes cut by maxLineLength ...] {end}", "end"]
    assert (stream.overlong, stream.produced) == (1, 3)
    assert [Line(1, "stdout", text, 0).cut_reason is None for text in lines] == [True, False, True]


@pytest.mark.parametrize("padding", [1, CONTEXT_BYTES * 2])
@pytest.mark.parametrize("kept", range(1, len(SECRET) + 1))
def test_the_cut_leaves_no_part_of_a_secret(kept, padding):
    stream = StreamCapture(10, kept + 4, Mask([SECRET]).apply)
    stream.feed(f"{'ä' * padding}{SECRET} end".encode())
    (line,) = stream.feed(b"\n")
    assert line.endswith("...] [redacted] end")


def test_the_cut_leaves_no_part_of_a_secret_that_is_longer_than_the_context():
    secret = "S" * (CONTEXT_BYTES + 50)
    stream = StreamCapture(10, 200, Mask([secret]).apply)
    (line,) = stream.feed(f"{secret}{'.' * 100}\n".encode())
    assert "S" not in line


@pytest.mark.parametrize("padding", [30, CONTEXT_BYTES * 2])
@pytest.mark.parametrize("kept", [SECRET[-9:] + " end", "end " + SECRET[:9], SECRET[3:12]])
def test_the_cut_confirms_no_part_of_a_guess(kept, padding):
    stream = StreamCapture(10, len(kept), Mask([SECRET]).apply)
    (line,) = stream.feed(f"{'.' * padding}{kept}\n".encode())
    assert line.endswith(f"...] {kept}")


@pytest.mark.parametrize("chunks", [[b"12345\r\n"], [b"12345\r", b"\n"], [b"12345", b"\r\n"], [b"12345"]])
def test_the_ending_does_not_count_for_the_length(chunks: list[bytes]) -> None:
    lines, stream = capture(*chunks, longest=5)
    assert (lines, stream.overlong) == (["12345"], 0)


def test_a_last_line_that_is_too_long_is_counted() -> None:
    lines, stream = capture(b"123456789", longest=5)
    cut = "[.... 4 bytes cut by maxLineLength ...] 56789"
    assert (lines, stream.overlong, stream.text()) == ([cut], 1, cut)


@given(st.lists(st.text(alphabet="abä\r\n\ufffd ", max_size=8), max_size=12), st.integers(0, 6), st.integers(1, 30))
def test_chunks_make_no_difference(parts: list[str], limit: int, cut: int) -> None:
    data = "".join(parts).encode()
    pieces = [data[i : i + cut] for i in range(0, len(data), cut)]
    whole, one = capture(data, limit=limit, longest=4)
    split, two = capture(*pieces, limit=limit, longest=4)
    assert whole == split
    assert (one.text(), one.produced, one.overlong) == (two.text(), two.produced, two.overlong)


@pytest.mark.slow
def test_memory_is_bounded_by_what_is_kept() -> None:
    stream = StreamCapture(4096, 1 << 24, NO_MASK)
    chunk = b"line\n" * 50_000
    tracemalloc.start()
    try:
        for _ in range(40):
            stream.feed(chunk)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert stream.produced == 2_000_000
    assert len(stream.text().splitlines()) == 4097
    assert peak < 16 * 1024 * 1024


def test_an_endless_line_is_cut_incrementally() -> None:
    stream = StreamCapture(10, 1000, NO_MASK)
    tracemalloc.start()
    try:
        for _ in range(1000):
            stream.feed(b"x" * 10_000)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 100_000
    assert stream.feed(b"\nafter\n") == [f"[.... 9999000 bytes cut by maxLineLength ...] {'x' * 1000}", "after"]
    assert stream.overlong == 1


def test_the_prefix_names_job_and_stream() -> None:
    assert format_prefix("[{job_name} {stream_name}] ", "backup", "stderr") == "[backup stderr] "


@pytest.mark.parametrize("template", ["{", "{nope}", "{0}", "{job_name.nope}", "{job_name:d}"])
def test_a_prefix_that_cannot_be_formatted_is_taken_literally(template: str) -> None:
    assert format_prefix(template, "j", "stdout") == template


def test_a_batch_is_text_for_the_log_and_lines_for_readers() -> None:
    batch = LineBatch(KEY, "stdout", "> ", 5, ["a", "b"], 1.5)
    assert batch.format_text() == "> a\n> b\n"
    assert list(batch.lines()) == [Line(5, "stdout", "a", 1.5), Line(6, "stdout", "b", 1.5)]
    assert list(batch.lines(1)) == [Line(6, "stdout", "b", 1.5)]
    assert list(batch.lines(9)) == list(batch.lines())
