"""Finds out whether a shell command keeps the output of its work from the daemon. It may guess."""

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import Struct, field

from cronstable.config.shell_work import find_script, is_chore, list_commands, list_programs, list_tokens

_OPENERS: Final = ("(", "{", "if", "for", "while", "until")
_CLOSERS: Final = (")", "}", "fi", "done")
_MAX_DEPTH: Final = 20
_REDIRECTION: Final = re.compile(r"(?P<stream>[12&]?)(?P<arrow>>>?)(?P<copy>&?) *(?P<target>.+)", re.DOTALL)
_DEVICES: Final = {"/dev/stdout": "1", "/dev/fd/1": "1", "/dev/stderr": "2", "/dev/fd/2": "2"}
_LOG_FILE: Final = re.compile(r"^/dev/|^/proc/|(?<![a-z])logs?(?![a-z])|logfile|\.(out|err)$", re.IGNORECASE)
_SINKS: Final = ("logger", "mail", "mailx", "sendmail", "systemd-cat", "cronolog", "rotatelogs")
_MUFFLERS: Final = ("chronic", "cronic", "systemd-cat")
"""The launchers that pass on nothing of a program that exits with 0."""
_READERS: Final = ("cat", "tail", "grep")


class _Part(Struct):
    """A command, or a group of ``parts`` as in ``{ a; b; }``. ``operator`` follows it."""

    words: list[str] = field(default_factory=list)
    parts: list[_Part] = field(default_factory=list)
    redirections: list[str] = field(default_factory=list)
    operator: str = ""


class _Place(NamedTuple):
    """A file or a program that gets a stream. ``may_be_data``: it may be the product of the work, such as a dump."""

    name: str
    may_be_data: bool = False


type _Streams = dict[str, _Place | None]
"""The places of the descriptors 1 and 2. None is the daemon."""


def find_diversion(text: str) -> str | None:
    """Return the file or the program that gets the messages of the command's work instead of the daemon, or None."""
    commands = list(_follow(_parse(text), {"1": None, "2": None}, 0))
    shown = _list_shown_files(commands)
    work = [each for each in commands if not is_chore(each[0].words)]
    for _, streams in work or commands[-1:]:  # A lone `curl` is work too.
        for descriptor, place in streams.items():
            if place is None or place.name in shown:
                continue
            if descriptor == "2" or not place.may_be_data:
                return place.name
    return None


def _list_shown_files(commands: Sequence[tuple[_Part, _Streams]]) -> set[str]:
    """Return the files that the command prints afterwards. After ``||``, it does so only for a failure."""
    shown: set[str] = set()
    operator = ""
    for part, streams in commands:
        if part.words[0] in _READERS and streams["1"] is None and operator != "||":
            shown.update(part.words[1:])
        operator = part.operator
    return shown


def _parse(text: str) -> list[_Part]:
    """Return the parts of a script. The last part of each open group is the one that is being read."""
    groups = [[_Part()]]
    for kind, token in list_tokens(text):
        part = groups[-1][-1]
        is_keyword = kind == "end" or not part.words
        if kind == "redirection":
            part.redirections.append(token)
        elif is_keyword and token in _OPENERS:
            part.parts.append(_Part(words=["for"] if token == "for" else []))  # The words after `for` are no command.
            groups.append(part.parts)
        elif is_keyword and token in _CLOSERS and len(groups) > 1:
            groups.pop()
        elif kind == "end":
            part.operator = token
            groups[-1].append(_Part())
        else:
            part.words.append(token)
    return groups[0]


def _follow(parts: Sequence[_Part], outer: _Streams, depth: int) -> Iterator[tuple[_Part, _Streams]]:
    """Yield each command, and where its stdout and stderr go. ``outer`` says that for the group around ``parts``."""
    if depth > _MAX_DEPTH:
        return
    for index, part in enumerate(parts):
        streams = _redirect(_connect_pipe(parts[index:], outer), part.redirections)
        if part.words == ["exec"]:
            outer = streams
        elif part.parts:
            yield from _follow(part.parts, streams, depth + 1)
        elif part.words:
            if muffler := _find_program(part, _MUFFLERS):
                yield part, {"1": _Place(muffler), "2": _Place(muffler)}
            elif script := find_script(part.words):
                yield from _follow(_parse(script), streams, depth + 1)
            elif list_commands(shlex.join(part.words)):
                yield part, streams


def _connect_pipe(parts: Sequence[_Part], outer: _Streams) -> _Streams:
    """Return the streams of the first part. Each filter passes its input on, so the end of a pipeline decides."""
    if parts[0].operator not in ("|", "|&"):
        return outer
    last = next(part for part in parts if part.operator not in ("|", "|&"))
    sink = _find_program(last, _SINKS)
    place = _Place(sink) if sink else _redirect(outer, last.redirections)["1"]
    return {"1": place, "2": place if parts[0].operator == "|&" else outer["2"]}


def _find_program(part: _Part, names: Sequence[str]) -> str | None:
    programs = (path.rpartition("/")[2] for path in list_programs(shlex.join(part.words)))
    return next((name for name in programs if name in names), None)


def _redirect(outer: _Streams, redirections: Sequence[str]) -> _Streams:
    streams = dict(outer)
    for found in filter(None, map(_REDIRECTION.fullmatch, redirections)):
        target = _DEVICES.get(found["target"], found["target"])
        is_copy = bool(found["copy"]) or target != found["target"]
        descriptors = [found["stream"] or "1"]
        if is_copy and target.isdigit():
            place = streams.get(target)  # Any other descriptor is taken for a saved copy of the daemon's.
        else:
            is_log = found["arrow"] == ">>" or _LOG_FILE.search(target) is not None
            place = _Place(target, may_be_data=not is_log)
            if found["copy"] and not found["stream"]:
                descriptors = ["1", "2"]  # In bash, `>& file` means `&> file`.
        if found["stream"] == "&":
            descriptors = ["1", "2"]
        streams |= dict.fromkeys(descriptors, place)
    return streams
