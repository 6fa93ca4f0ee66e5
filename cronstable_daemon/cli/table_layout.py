"""Fits a table into a terminal and cuts off only optional text. Widths count terminal cells, not characters."""

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Final

from rich.console import Console
from rich.text import Text

GAP: Final = 2
INDENT: Final = 4
MIN_FLEXIBLE_WIDTH: Final = 20
MIN_CUT_WIDTH: Final = 12


def fit_table(
    console: Console, table: Sequence[Sequence[Text]], stack: Sequence[str], flexible: str, optional: Container[str]
) -> Iterator[Text]:
    """Yield the text of each row of ``table``, whose first row holds the headings.

    Columns that do not fit move below their row: first those in ``stack``, then the others from the right. The column
    ``flexible`` shrinks instead. After a cell that is too long for it, the row continues on the next line. An
    ``optional`` column is left out instead of moved. If it is the last, it is cut to the remaining room.
    """
    headings = [cell.plain for cell in table[0]]
    room = console.width
    rows = [dict(zip(headings, row, strict=True)) for row in table]
    widths = _choose_widths(rows, room, stack, flexible)
    last = headings[-1]
    spare = room - sum(widths.values()) - GAP * len(widths)
    if last in optional and last not in widths and spare >= MIN_CUT_WIDTH:
        widths[last] = spare
        for row in rows:
            row[last].truncate(spare, overflow="ellipsis")
    moved = [key for key in headings if key not in widths and key not in optional]
    yield from _align(rows[0], widths, room)
    for row in rows[1:]:
        below = [Text.assemble((f"{key.lower()}: ", "dim"), row[key]) for key in moved if row[key]]
        yield Text("\n").join([*_align(row, widths, room), *_indent(console, below, max(2, room - INDENT))])


def _choose_widths(
    rows: Sequence[Mapping[str, Text]], room: int, stack: Sequence[str], flexible: str
) -> dict[str, int]:
    """Return the width of each column that stays in the row."""
    widths = {key: max(row[key].cell_len for row in rows) for key in rows[0]}

    def count_spare() -> int:
        return room - sum(widths.values()) - GAP * (len(widths) - 1)

    if flexible in widths:
        # Reserve room for most cells, so that a few long ones do not displace other columns.
        usual = sorted(row[flexible].cell_len for row in rows)[len(rows) * 3 // 4]
        widths[flexible] = min(widths[flexible], max(MIN_FLEXIBLE_WIDTH, min(usual, room // 4)))
    for key in (*stack, *reversed(widths)):
        if count_spare() < 0 and key != flexible and len(widths) > 1:
            widths.pop(key, None)
    if flexible in widths:
        limit = widths[flexible] + max(0, count_spare())
        sizes = (row[flexible].cell_len for row in rows)
        widths[flexible] = max(size for size in sizes if size <= limit)
    return widths


def _align(row: Mapping[str, Text], widths: Mapping[str, int], room: int) -> Iterator[Text]:
    line, column = Text(), 0
    for key, width in widths.items():
        if cell := row[key]:
            start = max(0, min(column, room - cell.cell_len))
            if line and line.cell_len + GAP > start:
                yield line
                line = Text()
            line.append(" " * (start - line.cell_len)).append(cell)
        column += width + GAP
    yield line


def _indent(console: Console, parts: Sequence[Text], room: int) -> Iterator[Text]:
    """Yield ``parts`` on one indented line if they fit, or else wrapped one below the other."""
    joined = Text(" " * GAP).join(parts)
    if 0 < joined.cell_len <= room:
        parts = [joined]
    for part in parts:
        for line in part.wrap(console, room, overflow="fold"):
            line.rstrip()
            yield Text(" " * INDENT) + line
