"""Measures and shortens the output in run records, so that their holders can bound their memory."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from cronstable.model.runs import RunRecord

OUTPUT_TAIL: Final = 16 * 1024
"""The number of bytes that a message keeps from the end of each output stream."""
BYTES_PER_QUEUE: Final = 8 << 20
"""How much output may wait in one queue before further records are shortened."""
DISCARDED: Final = "[.... output discarded to save memory ...]\n"

_CUT_NOTICE: Final = re.compile(r"\[\.\.\. [0-9]{1,20} bytes cut \.\.\.\]\n")


def measure_output(record: RunRecord) -> int:
    """Return the bytes of memory that a record's output takes. A character takes one to four."""
    return sum(text.__sizeof__() for text in (record.stdout, record.stderr) if text and text is not DISCARDED)


def discard_output(record: RunRecord) -> RunRecord:
    """Return the record with a notice in place of each stream that has output."""
    return replace(record, stdout=record.stdout and DISCARDED, stderr=record.stderr and DISCARDED)


def truncate_output(text: str | None, limit: int = OUTPUT_TAIL) -> tuple[str | None, bool]:
    """Return the last ``limit`` UTF-8 bytes of ``text`` after a truncation notice, and whether it was truncated.

    Text that this function has already truncated keeps its notice.
    """
    data = (text or "").encode("utf-8", "replace")
    if len(data) <= limit:
        return text, False
    if (notice := _CUT_NOTICE.match(text or "")) and len(data) - notice.end() <= limit:
        return text, True
    kept = data[-limit:].decode("utf-8", "ignore")
    return f"[... {len(data) - limit} bytes cut ...]\n{kept}", True


def shorten_output(record: RunRecord) -> RunRecord:
    """Return the record with only the end of each stream."""
    return replace(record, stdout=truncate_output(record.stdout)[0], stderr=truncate_output(record.stderr)[0])


def fit_into_queue(record: RunRecord, waiting: Iterable[RunRecord]) -> RunRecord:
    """Return the record, with only the end of its output if the ``waiting`` records have used up the queue's budget."""
    if measure_output(record) <= OUTPUT_TAIL:
        return record
    used = 0
    for other in waiting:
        used += measure_output(other)
        if used >= BYTES_PER_QUEUE:
            return shorten_output(record)
    return record
