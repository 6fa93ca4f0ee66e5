"""Measures and shortens the output in run records, so that their holders can bound their memory."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from cronstable.model.job import MASK_KEY, JobOptions, only_shows_stdout, reads_stdout
from cronstable.model.runs import RunRecord

OUTPUT_TAIL: Final = 16 * 1024
"""The number of bytes that a message keeps from the end of each output stream."""
BYTES_PER_QUEUE: Final = 8 << 20
"""How much output may wait in one queue before further records are shortened."""
DISCARDED: Final = "[.... output discarded to save memory ...]\n"
WITHHELD: Final = "[.... output withheld: a secret file cannot be read, so only the daemon's log has it ...]\n"
ONLY_LAST_OUTPUT: Final = "the run was interrupted, and this is only the last output that its node had saved"
NO_END: Final = "the log has no end: its node went down during the run, or has not saved the last lines"
ADD_LOGS: Final = "add a `logs` section to keep whole logs"

_SHORTENED: Final = re.compile(r"\[\.{4} [0-9]+ (lines|characters) discarded \.{3}\]")
_CUT_NOTICE: Final = re.compile(r"\[\.\.\. [0-9]{1,20} bytes cut \.\.\.\]\n")


def needs_raw_output(options: JobOptions) -> bool:
    """Return True if the job's archive or one of its reporters takes unmasked output."""
    if options.archive_output and not options.redact_archived_secrets:
        return True
    for hook in options.raw.values():
        report = hook.get("report") if isinstance(hook, Mapping) else None
        if not isinstance(report, Mapping):
            continue
        if any(isinstance(section, Mapping) and section.get(MASK_KEY) is False for section in report.values()):
            return True
    return False


def explain_missing_output(options: JobOptions, *, is_empty: bool) -> str | None:
    """Name the keys that keep output out of a job's records, or return None. ``is_empty``: a record has no lines."""
    reasons = []
    if not reads_stdout(options):
        key = "CRONSTABLE_CAPTURE_STDOUT=0" if options.from_crontab else "`captureStdout: false`"
        reasons.append(f"stdout is not kept; remove {key}")
    elif options.archive_output and only_shows_stdout(options):
        reasons.append("stdout is not archived; set `captureStdout: true`")
    if not options.capture_stderr:
        reasons.append("stderr is not kept; set `captureStderr: true`")
    if is_empty and not options.save_limit and (reads_stdout(options) or options.capture_stderr):
        reasons.append("no lines are saved with `saveLimit: 0`; raise it")
    return ". ".join(reasons) or None


def explain_lost_output(options: JobOptions | None, section: str | None, *, has_state: bool, is_absent: bool) -> str:
    """Say why a run's stored output is incomplete or absent, and name the key. ``section`` is the log store's."""
    if section is not None and is_absent:
        return f"the log store (`{section}`) has no log of it: it has expired or was lost, unless the run wrote nothing"
    if section is not None:
        return f"the log store (`{section}`) lacks some or all of the output"
    if not is_absent:
        limit = "" if options is None else f" (`saveLimit: {options.save_limit}`)"
        return f"only a part of the output is kept{limit}; {ADD_LOGS}"
    if has_state and options is not None and options.archive_output:
        return f"it is not in the archive, which gets a run's output at its end; {ADD_LOGS}"
    return f"it is not archived (see archiveOutput); {ADD_LOGS}"


def explain_inner_gap(section: str | None) -> str:
    """Say why lines are missing from a log that seemed whole. ``section`` is the log store's."""
    if section is None:
        return f"they have left the node's memory; {ADD_LOGS}"
    limit = "`maxRunSize`" if section == "logs" else "its limit"
    return f"the log store (`{section}`) has cut them, at {limit} or while it could not write"


def split_lines(text: str | None) -> list[str]:
    """Return the lines of saved output. Unlike with ``str.splitlines``, only a line feed ends one."""
    return text.removesuffix("\n").split("\n") if text else []


def is_shortened(line: str) -> bool:
    """Return True if a line of a record or of the archive stands for output that was left out."""
    return _SHORTENED.match(line) is not None


def choose_output(record: RunRecord, *, is_masked: bool) -> RunRecord:
    """Return the record with only its masked or its unmasked output."""
    if not record.raw_output:
        return record
    raw = {} if is_masked else dict(record.raw_output)
    return replace(
        record, stdout=raw.get("stdout", record.stdout), stderr=raw.get("stderr", record.stderr), raw_output=()
    )


def measure_output(record: RunRecord) -> int:
    """Return the bytes of memory that a record's output takes. A character takes one to four."""
    texts = (record.stdout, record.shown_stdout, record.stderr, *dict(record.raw_output).values())
    return sum(text.__sizeof__() for text in texts if text and text is not DISCARDED)


def discard_output(record: RunRecord) -> RunRecord:
    """Return the record with a notice in place of each stream that has output."""
    return replace(
        record,
        stdout=record.stdout and DISCARDED,
        shown_stdout=record.shown_stdout and DISCARDED,
        stderr=record.stderr and DISCARDED,
        raw_output=(),
    )


def strip_output(record: RunRecord) -> RunRecord:
    """Return the record without its output."""
    if record.stdout is None and record.shown_stdout is None and record.stderr is None:
        return record
    return replace(record, stdout=None, shown_stdout=None, stderr=None, raw_output=())


def restore_shown_stdout(record: RunRecord) -> RunRecord:
    """Return the record with all the output that ``logs`` shows."""
    return record if record.shown_stdout is None else replace(record, stdout=record.shown_stdout)


def truncate_output(text: str | None) -> tuple[str | None, bool]:
    """Return the last ``OUTPUT_TAIL`` UTF-8 bytes of ``text`` after a notice, and whether it was truncated.

    Text that this function has already truncated keeps its notice.
    """
    if text is None:
        return None, False
    data = text.encode("utf-8", "replace")
    if len(data) <= OUTPUT_TAIL:
        return text, False
    notice = _CUT_NOTICE.match(text)
    if notice and len(data) - notice.end() <= OUTPUT_TAIL:
        return text, True
    kept = data[-OUTPUT_TAIL:].decode("utf-8", "ignore")
    return f"[... {len(data) - OUTPUT_TAIL} bytes cut ...]\n{kept}", True


def shorten_output(record: RunRecord) -> RunRecord:
    """Return the record with only the end of each stream that a report gets."""
    stdout, _ = truncate_output(record.stdout)
    stderr, _ = truncate_output(record.stderr)
    raw = tuple((stream, truncate_output(text)[0] or "") for stream, text in record.raw_output)
    return replace(record, stdout=stdout, shown_stdout=None, stderr=stderr, raw_output=raw)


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
