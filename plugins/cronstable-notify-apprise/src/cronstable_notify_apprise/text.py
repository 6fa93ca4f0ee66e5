"""Turns a report into text that fits a service, mentions nobody and contains no active markup."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from apprise import NotifyBase, NotifyFormat
from apprise.conversion import convert_between

_MAX_BYTES: Final = 4000
"""The longest message for any service. Some servers accept less than Apprise assumes."""
_TITLE_MARKUP: Final = 16
"""The bytes reserved for the characters that Apprise adds when it joins the title and the body."""
_MIN_OUTPUT: Final = 60
"""The characters that a shortened report keeps for the ends of its streams."""
_ALWAYS_MARKDOWN: Final = frozenset({"Discord", "Fluxer", "Guilded", "Mattermost", "Zulip"})
"""Services that render Markdown even in what Apprise sends as plain text."""

_STDERR_HEADING: Final = "\n\nstderr:\n"
_STDOUT_HEADING: Final = "\n\nstdout:\n"
_ESSENTIAL_LINE: Final = re.compile(r"^(error|to repair): .*", re.MULTILINE)
_CONTROL: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
_MENTION: Final = re.compile(r"@(?=\S)|<(?=[!@#]|users/|at\b)", re.IGNORECASE)
"""The start of a mention. Mail addresses count too, because Apprise reads their domain as a mention on Discord."""


def compose(
    service: NotifyBase, subject: str, message: str, rewrite: Callable[[int], str | None] | None = None
) -> tuple[str, str]:
    """Return the title and the body as plain text. A long body loses its middle, because errors come last.

    ``rewrite`` returns a text for a smaller number of characters, or None. That is tried before anything is cut.
    """
    title = _break_mentions(_CONTROL.sub("", subject))
    text = _CONTROL.sub("", message).strip()
    if not text:
        # Most services refuse an empty body.
        title, text = "", _CONTROL.sub("", subject)
    # Apprise drops all further lines for a service that shows only a few.
    line_end = " " if service.body_max_line_count > 0 else "\n"
    target = service.resolve_format(NotifyFormat.TEXT)
    fenced = target == NotifyFormat.TEXT and str(service.service_name) in _ALWAYS_MARKDOWN
    room = min(service.body_maxlen, _MAX_BYTES) - _measure(title, target) - _TITLE_MARKUP

    def wrap(plain: str) -> str:
        body = _break_mentions(plain).replace("\n", line_end)
        return "```\n" + re.sub(r"`(?=`)", "`\u200b", body) + "\n```" if fenced else body

    # Escapes and characters of several bytes make the size unknown in advance.
    length = min(len(text), room)
    while rewrite is not None and _measure(wrap(text), target) > room:
        shorter = rewrite(length)
        if shorter is None:
            break
        text = _CONTROL.sub("", shorter).strip()
        if len(shorter) > length:  # There is no shorter text.
            break
        length = min(len(text), length * 19 // 20)
    keep = min(len(text), max(room, 0))
    while keep > 0 and _measure(wrap(_shorten(text, keep)), target) > room:
        keep = keep * 9 // 10
    return title, wrap(_shorten(text, keep))


def _break_mentions(text: str) -> str:
    """Put a zero-width space into ``@name``, ``<!channel>`` and the like."""
    return _MENTION.sub("\\g<0>\u200b", text)


def _shorten(text: str, keep: int) -> str:
    """Return the start of a report, and the end of each of its streams, in about ``keep`` characters."""
    if keep >= len(text):
        return text
    rest, heading, stdout = text.partition(_STDOUT_HEADING)
    head = keep // 3
    essentials = _find_end_of_essentials(text)
    if essentials + _MIN_OUTPUT <= keep:  # An SMS has no room for them, and the end of the output says more.
        head = max(head, essentials)
    if _STDERR_HEADING not in rest or not heading:
        return _cut_middle(text, keep, head)
    share = min(len(stdout), max((keep - head) // 2, keep - len(rest)))
    return _cut_middle(rest, keep - share, head) + heading + _cut_middle(stdout, share, 0)


def _find_end_of_essentials(text: str) -> int:
    """Return the length of the start of a report that has its error and its repair."""
    facts, _, _ = text.partition("\n\n")
    return max((line.end() for line in _ESSENTIAL_LINE.finditer(facts)), default=0)


def _cut_middle(text: str, keep: int, head: int) -> str:
    return text if keep >= len(text) else f"{text[:head]}\n[...]\n{text[len(text) - keep + head :]}"


def _measure(text: str, target: NotifyFormat) -> int:
    """Return the size in bytes after Apprise has escaped the text for the service."""
    return len(convert_between(NotifyFormat.TEXT, target, text).encode())
