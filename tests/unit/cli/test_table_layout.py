"""Tables fit the terminal and lose no text."""

import random

import pytest
from rich.cells import cell_len
from rich.console import Console

from cronstable_daemon.cli.terminal import Cell, render_table


def render(width, rows):
    cells = [[Cell(text) for text in row] for row in rows]
    texts = render_table(Console(width=width), ["STATE", "JOB", "NEXT", "NOTE"], cells, ["NOTE"])
    return [text.plain for text in texts]


def test_long_names_and_notes_get_lines_of_their_own():
    rows = [["ok", "夜間", "now", ""], ["failed", "x" * 30, "in 3 s", "[bold]exit 7"]]
    assert render(40, rows) == [
        "STATE   JOB   NEXT",
        "ok      夜間  now",
        f"failed  {'x' * 30}\n              in 3 s\n    note: [bold]exit 7",
    ]
    assert "\n" not in "".join(render(60, rows))


@pytest.mark.parametrize("width", [30, 60, 80, 200])
def test_every_cell_stays_whole(width):
    rng = random.Random(width)
    for _ in range(20):
        rows = [
            ["".join(rng.choices("a-夜🦀", k=rng.randrange(size))) for size in (10, 70, 10, 13)]
            for _ in range(rng.randrange(5))
        ]
        for row, text in zip(rows, render(width, rows)[1:], strict=True):
            assert all(cell in text for cell in row)
            assert all(cell_len(line) <= width or line == row[1] for line in text.splitlines())
