"""Writes the shell commands that take the imported lines out of cron, and those that put them back."""

from __future__ import annotations

import hashlib
import os.path
import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from cronstable.cli.crontab_import.entries import Entry
from cronstable.cli.crontab_import.machine import Crontab

MARK: Final = "#moved-to-cronstable "
"""The prefix that turns an imported line into a comment."""
_UNMARK: Final = f"s/^{MARK}//"
_LEAVE: Final = "# leave: "
_RETURN: Final = "# return: "


def format_handover(entries: Sequence[Entry]) -> Iterator[str]:
    """Yield the commands as comment lines. Each has a prefix by which the manual's commands select it."""
    numbers: dict[Crontab, list[int]] = {}
    for entry in entries:
        numbers.setdefault(entry.crontab, []).append(entry.line.number)
    yield "\n# These commands take the imported lines out of cron, unless a file has changed since. As root:\n"
    yield f"#   sed -n 's/^{_LEAVE}//p' THIS_FILE | sh -e\n"
    for crontab in numbers:
        yield f"{_LEAVE}{_format_check(crontab)}\n"
    for crontab, imported in numbers.items():
        # The first command passes over comments, so no line gets a second mark.
        script = ";".join(["/^#/b", *(f"{number}s/^/{MARK}/" for number in imported)])
        yield f"{_LEAVE}{_format_edit(crontab, script)}\n"
    yield "\n# These commands put the lines back. Stop cronstable first. As root:\n"
    yield f"#   sed -n 's/^{_RETURN}//p' THIS_FILE | sh\n"
    for crontab in numbers:
        yield f"{_RETURN}{_format_edit(crontab, _UNMARK)}\n"


def _compute_checksum(data: bytes) -> str:
    """Return the SHA-256 of a crontab without its marks. Leaving cron a second time thus does nothing."""
    return hashlib.sha256(re.sub(b"(?m)^" + MARK.encode(), b"", data)).hexdigest()


def _format_check(crontab: Crontab) -> str:
    refusal = shlex.quote(f"{crontab.path} has changed since the import")
    checksum = _compute_checksum(crontab.content or b"")
    check = f"{shlex.join(['sed', _UNMARK, crontab.path])} | sha256sum | grep -q {checksum}"
    return f"{check} || {{ echo {refusal} >&2; exit 1; }}"


def _format_edit(crontab: Crontab, script: str) -> str:
    """``sed -i`` keeps a file's owner and mode, and cron notices the new file. It would replace a link, though."""
    return shlex.join(["sed", "-i", script, os.path.realpath(crontab.path)])
