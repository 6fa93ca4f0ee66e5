"""Names the jobs of an imported crontab."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from cronstable.config.crontabs.reader import CronLine

_GUARD: Final = re.compile(
    r"[\s({!]*+(?:\w++=\S*+\s++)*+(?:(?:/usr)?/bin/)?(?:if|elif|test|\[\[?|command -v|which|type|hash)\s"
)
_QUOTED_TEXT: Final = re.compile(r"""'[^']*'|"[^"]*\"""")
_PREFIX: Final = re.compile(r"[-\d<>].*|.*=.*|[{}]|then|else|fi|exec|env|nice|ionice|nohup|timeout|chronic")
_PREPARATIONS: Final = frozenset({"cd", "exit", "export", "sleep", "true", "umask", "."})


def choose_names(entries: Sequence[CronLine], file: str) -> list[str]:
    """Name each job after its first program. After a guard such as ``test``, use the file and the guarded program."""
    taken = {entry.name: 1 for entry in entries if entry.name is not None}
    # A guard takes its number too, so that the other jobs have the same names in every release.
    names = [entry.name or _number(_find_first_program(entry.command), taken) for entry in entries]
    for index, entry in enumerate(entries):
        if entry.name is None and _GUARD.match(entry.command):
            program = next(_list_guarded_programs(entry.command), "")
            stem = "" if file.startswith(("<", "/dev/")) else re.sub(r"\.cron(tab)?$|^crontab$", "", _to_name(file))
            if name := program if stem in program else f"{stem}-{program}".rstrip("-"):
                names[index] = _number(name, taken)
    return names


def _find_first_program(command: str) -> str:
    return _to_name(next((word for word in command.removeprefix("{ ").split() if "=" not in word), "")) or "job"


def _list_guarded_programs(command: str) -> Iterator[str]:
    text = _QUOTED_TEXT.sub(lambda found: re.sub(r"[\s;&|]", "-", found[0]), command)
    for part in re.split(r"&&|\|\||[;\n]", text):
        words = [word for word in part.lstrip(" (").split() if not _PREFIX.fullmatch(word)]
        is_delay = words[:1] == ["perl"] and "sleep" in part
        if words and words[0] not in _PREPARATIONS and not is_delay and not _GUARD.match(re.sub(r"^\s*then", "", part)):
            yield _to_name(words[0])


def _to_name(path: str) -> str:
    return re.sub(r"[^A-Za-z0-9._-]+", "-", path.rpartition("/")[2]).strip("-.")


def _number(base: str, taken: dict[str, int]) -> str:
    """Add a number if the name is in ``taken``, which keeps each name's last number."""
    name = base
    while name in taken:
        taken[base] += 1
        name = f"{base}-{taken[base]}"
    taken[name] = 1
    return name
