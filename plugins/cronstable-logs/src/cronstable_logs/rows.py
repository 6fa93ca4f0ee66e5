"""The rows of a log file: ``TIME STREAM NUMBER TEXT``.

A note has the stream ``cronstable`` and the number of the line before it. So the numbers never fall, and a line can be
found by bisection.
"""

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from cronstable.api import Line

NOTE: Final = "cronstable"
END: Final = "end of log"
TIME_LENGTH: Final = len("2026-01-31T23:59:59.999Z")
_HEADER: Final = r"^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z) (\S+) (\d{1,18}) "
HEADER: Final = re.compile(_HEADER.encode(), re.MULTILINE)
_ROW: Final = re.compile(_HEADER + "(.*)", re.MULTILINE | re.ASCII)
_ENDING: Final = re.compile(rf"(?:\A|\n)\S+ {NOTE} \d+ {END}\n\Z".encode())


def format_lines(stream: str, first: int, texts: Sequence[str], at: float) -> bytes:
    prefix = f"{datetime.fromtimestamp(at, UTC).isoformat(timespec='milliseconds')[: TIME_LENGTH - 1]}Z {stream} "
    text = "".join([f"{prefix}{number} {text}\n" for number, text in enumerate(texts, first)])
    if text.count("\n") > len(texts):
        return format_lines(stream, first, [each.replace("\n", "\\n") for each in texts], at)
    return text.encode(errors="backslashreplace")


def format_note(after: int, text: str, at: float) -> bytes:
    return format_lines(NOTE, after, [text], at)


def has_end(tail: bytes) -> bool:
    """Return whether the last bytes of a file are the note that ends a log."""
    return _ENDING.search(tail) is not None


def parse_lines(block: bytes) -> list[Line]:
    """Return the lines in whole rows. Notes and damaged rows are left out."""
    rows = _ROW.findall(block.decode(errors="replace"))
    times = {text: _parse_time(text) for text in {row[0] for row in rows}}
    return [Line(int(number), stream, text, times[at]) for at, stream, number, text in rows if stream != NOTE]


def _parse_time(text: str) -> float:
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError:
        return 0.0


def find_last_number(block: bytes, *, with_notes: bool = True) -> int:
    """Return the number of the last whole row, or 0 if there is none."""
    end = block.rfind(b"\n")
    while end >= 0:
        end = block.rfind(b"\n", 0, end)
        header = HEADER.match(block, end + 1)
        if header and (with_notes or header[2] != NOTE.encode()):
            return int(header[3])
    return 0


def skip_through(block: bytes, number: int) -> bytes:
    """Return the rows whose numbers are above ``number``."""
    header = next((each for each in HEADER.finditer(block) if int(each[3]) > number), None)
    return block[header.start() :] if header else b""
