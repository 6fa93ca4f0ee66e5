"""Turns a report into text that fits a service, mentions nobody and contains no active markup."""

import re
from collections.abc import Callable
from typing import Final

from apprise import NotifyBase, NotifyFormat
from apprise.conversion import convert_between

_MAX_BYTES: Final = 4000
"""The longest message for any service. Some servers accept less than Apprise assumes."""
_TITLE_MARKUP: Final = 16
"""The bytes reserved for the characters that Apprise adds when it joins the title and the body."""
_OUTPUT_RESERVE: Final = 120
"""The characters that a report without a repair leaves for the ends of its streams, or half of an SMS."""
_ALWAYS_MARKDOWN: Final = frozenset({"Discord", "Fluxer", "Guilded", "Mattermost", "Zulip"})
"""Services that render Markdown even in what Apprise sends as plain text."""

_CUT: Final = "[...]"
_FIRST_FACTS: Final = ("job: ", "not done: ")
"""How a report with labelled facts begins. A job's own message and a node's event have none."""
_STDOUT_HEADING: Final = "\n\nstdout:\n"
_KEPT_LONGEST: Final = (("error: ", "  "), ("reason: ", "not done: "), ("note: ",), ("to ", "if "))
"""The beginnings of the facts that matter most, in their order. A group indents its errors.

A note warns of a command's risk, so it stays longer than the commands.
"""
_CONTROL: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
_MENTION: Final = re.compile(r"@(?=\S)|<(?=[!@#]|users/|at\b)", re.IGNORECASE)
"""The start of a mention. Mail addresses count too, because Apprise reads their domain as a mention on Discord."""


def compose(
    service: NotifyBase, subject: str, message: str, rewrite: Callable[[int], str | None] | None = None
) -> tuple[str, str]:
    """Return the title and the body as plain text. A long report loses output first, and then whole lines of its facts.

    Any other text loses its middle.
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

    shorten = _shorten_report if text.startswith(_FIRST_FACTS) else _cut_middle
    # Escapes and characters of several bytes make the size unknown in advance.
    length = min(len(text), room)
    while rewrite is not None and _measure(wrap(text), target) > room:
        shorter = rewrite(length)
        if shorter is None:
            break
        text = _CONTROL.sub("", shorter).strip()
        shorten = _shorten_report
        if len(shorter) > length:  # There is no shorter text.
            break
        length = min(len(text), length * 19 // 20)
    keep = min(len(text), max(room, 0))
    while keep > 0 and _measure(wrap(shorten(text, keep)), target) > room:
        keep = keep * 19 // 20
    return title, wrap(shorten(text, keep))


def _break_mentions(text: str) -> str:
    """Put a zero-width space into ``@name``, ``<!channel>`` and the like."""
    return _MENTION.sub("\\g<0>\u200b", text)


def _shorten_report(text: str, keep: int) -> str:
    """Return the facts of a report, and the end of each of its streams, in about ``keep`` characters."""
    if keep >= len(text):
        return text
    facts, _, output = text.partition("\n\n")
    has_repair = "\nto repair: " in facts
    if has_repair and len(facts) > keep:
        return _drop_facts(facts.split("\n"), keep)  # The error and its repair matter more than any output.
    if not has_repair:
        reserve = min(len(output), _OUTPUT_RESERVE, keep // 2)
        facts = _drop_facts(facts.split("\n"), keep - reserve)
    room = keep - len(facts)
    first, heading, stdout = output.partition(_STDOUT_HEADING)
    if not heading:
        return facts + _keep_end(first, room)
    # stderr gets half or more, unless it needs less.
    stderr = _keep_end(first, max(room // 2, room - len(heading + stdout)))
    return facts + stderr + _keep_end(heading.lstrip() + stdout, room - len(stderr))


def _drop_facts(lines: list[str], keep: int) -> str:
    """Leave out whole lines, the least important and the last first. Only a single line that is too long is cut."""
    while len(lines) > 1 and len("\n".join(lines)) > keep:
        lines.remove(max(reversed(lines), key=_rank_fact))
    return _cut_middle("\n".join(lines), keep)


def _rank_fact(line: str) -> int:
    """Return a number that is lower for a more important line."""
    for rank, beginnings in enumerate(_KEPT_LONGEST):
        if line.startswith(beginnings):
            return rank
    return len(_KEPT_LONGEST)


def _keep_end(stream: str, keep: int) -> str:
    """Return a paragraph of about ``keep`` characters with the heading of a stream and its last lines, or nothing."""
    if keep >= len(stream):
        return f"\n\n{stream}" if stream else ""
    heading, _, lines = stream.partition("\n")
    start = f"\n\n{heading}\n{_CUT}\n"
    if keep <= len(start):
        return ""
    end = lines[len(start) - keep :]
    _, _, whole_lines = end.partition("\n")
    return start + (whole_lines or end)


def _cut_middle(text: str, keep: int) -> str:
    """Return about ``keep`` characters of a text. Most are from its end, because errors come last."""
    if keep >= len(text):
        return text
    head = keep // 3
    return f"{text[:head]}\n{_CUT}\n{text[len(text) - keep + head :]}"


def _measure(text: str, target: NotifyFormat) -> int:
    """Return the size in bytes after Apprise has escaped the text for the service."""
    return len(convert_between(NotifyFormat.TEXT, target, text).encode())
