"""The search for the texts of ``failsWhen.outputContains``, however the output arrives."""

import random
import tracemalloc

import pytest

from cronstable.model.redaction import Mask
from cronstable_daemon.engine.runs.rules.output_search import OutputSearch

SECRET = "hunter2-ERROR-hunter2"


def find(*pieces, texts=("ERROR",), secrets=()):
    search = OutputSearch(texts)
    for piece in pieces:
        search.feed("stdout", piece)
    return search.format_line(Mask(secrets).apply)


@pytest.mark.parametrize(
    ("output", "line"),
    [
        ("all is well\n", None),
        ("error\nERR\nOR\n", None),
        ("ok\nERROR: one\nERROR: two\n", "ERROR: one"),
        ("ok\r\nan ERROR\r\nok\r\n", "an ERROR"),
        ("no ending ERROR", "no ending ERROR"),
        ("10%\rERROR at 20%\r30%\n", "ERROR at 20%"),
        ("\x1b[31mERROR\x1b[0m: red\n", "ERROR: red"),
        ("Größe: ERROR ä\n", "Größe: ERROR ä"),
    ],
)
def test_the_first_matching_line_is_found_wherever_the_reads_end(output, line):
    data = output.encode()
    assert {find(data[:cut], data[cut:]) for cut in range(len(data) + 1)} == {line}
    assert find(*(bytes([byte]) for byte in data)) == line


def test_a_text_is_no_pattern():
    assert find(b"abc\n", b"a.c [x]\n", texts=["a.c"]) == "a.c [x]"


def test_the_earliest_line_wins_whichever_text_it_has():
    assert find("Fehler: größer\nERROR\n".encode(), texts=["ERROR", "größer"]) == "Fehler: größer"


def test_two_streams_do_not_make_one_text_or_one_line():
    search = OutputSearch(["ERROR"])
    for stream, data in (("stdout", b"ERR"), ("stderr", b"OR\nERROR: disk"), ("stdout", b"OR\n"), ("stderr", b" full")):
        search.feed(stream, data)
    assert (search.stream, search.format_line(Mask(()).apply)) == ("stderr", "ERROR: disk full")


def test_a_very_long_line_shows_its_matching_part_and_fills_no_memory():
    search, filler = OutputSearch(["ERROR"]), b"x" * 65_536
    tracemalloc.start()
    for piece in (*[filler] * 200, b" ERR", b"OR: no disk ", *[filler] * 200):
        search.feed("stdout", piece)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    line = search.format_line(Mask(()).apply)
    assert line == f"[...] {'x' * 79} ERROR: no disk {'x' * 205} [...]"
    assert peak < 3 << 20


def test_a_text_within_a_secret_counts_and_is_not_shown():
    assert find(b"login with hunter2-ER", b"ROR-hunter2 done\n", secrets=[SECRET]) == "login with [redacted] done"
    assert find(f"login with {SECRET}\n".encode(), texts=["redacted"], secrets=[SECRET]) is None


def test_no_cut_shows_a_part_of_a_secret():
    rng, secret = random.Random(1), "Q" * 40
    for _ in range(200):
        before, after = ("".join(rng.choices([secret + " ", "x" * 7], k=rng.choice([3, 9, 900]))) for _ in "ab")
        data = f"{before}ERROR{after}\n".encode()
        line = find(*(data[at : at + 1000] for at in range(0, len(data), 1000)), secrets=[secret])
        assert "ERROR" in line
        assert "Q" not in line


def test_a_colour_within_a_secret_does_not_unmask_it():
    assert find(b"ERROR: pass\x1b[0mword-1\n", secrets=["password-1"]) == "ERROR: [redacted]"
