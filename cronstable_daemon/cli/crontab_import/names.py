"""Names the jobs of an imported crontab after their work."""

import re
import zlib
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from msgspec import Struct

from cronstable.config.crontabs.reader import CronLine
from cronstable.config.shell_work import find_work, is_guard, list_commands, split_commands
from cronstable.model.secret_names import looks_secret

_NEEDS_ARGUMENT: Final = re.compile(
    r"artisan|console|manage\.py|django-admin|flask|rake|rails|occ|wp|drush|magento|yii|spark|npm|yarn|pnpm|make"
    r"|run-parts|curl|wget|docker"
)
"""Programs whose name says nothing about the work."""
_PLAIN_WORD: Final = re.compile(r"[A-Za-z][a-z]{0,19}(?:[A-Z][a-z]{2,15}){0,4}\d{0,2}|\d{1,4}")
_FILLERS: Final = frozenset(
    {"then", "else", "do", "run", "runner", "system", "dev", "null", "usr", "local", "bin", "sbin"}
)
_LOGIN_OPTION: Final = re.compile(r"-[pPuaw]|--user")
_MAX_DETAILS: Final = 3


class _Naming(Struct):
    """A line's name so far. ``details`` has the words that could tell it from similar lines, the best first."""

    command: str
    name: str
    details: list[str]


def choose_names(entries: Sequence[CronLine], file: str) -> list[str]:
    """Name each job after its program, and add a word where programs repeat. ``file`` names a line without a program.

    Only equal commands are numbered, so that another order of the lines gives no name to other work.
    """
    stem = "" if file.startswith(("<", "/dev/")) else re.sub(r"\.cron(tab)?$|^crontab$", "", _to_name(file))
    fallback = stem or "job"
    namings = {entry.command: _describe(entry.command, fallback) for entry in entries if entry.name is None}
    for _ in range(_MAX_DETAILS):
        for group in _list_clashes(list(namings.values())):
            _add_details(group)
    for group in _list_clashes(list(namings.values())):
        for naming in group:
            naming.name += f"-{zlib.crc32(ascii(naming.command).encode()) & 0xFFFF:04x}"
    # The names of comments go first, so that no other line takes them. Two crontabs can have the same one.
    taken: dict[str, int] = {}
    given = [entry.name and take_name(entry.name, taken) for entry in entries]
    return [name or take_name(namings[entry.command].name, taken) for entry, name in zip(entries, given, strict=True)]


def _describe(command: str, fallback: str) -> _Naming:
    commands = list_commands(command)
    work = find_work(commands)
    if work is None:
        return _Naming(command, fallback, [])
    name = _to_name(work[0]) or fallback
    details = _list_arguments(work)
    if details and _NEEDS_ARGUMENT.fullmatch(name):
        name += f"-{details[0]}"
    details += _list_plain_parts(work[0].rpartition("/")[0])
    # The rest of the line has the folder, the container or the host. An echo may feed a password to the program.
    for other in (*commands, *split_commands(command)):
        if _to_name(other[0]) not in ("echo", "printf") and not is_guard(other):
            details += [*_list_arguments(other), *_list_plain_parts(other[0])]
    return _Naming(command, name, list(dict.fromkeys(details)))


def _list_arguments(words: Sequence[str]) -> list[str]:
    """Return the plain words among a command's arguments: first the operands, then the options and their values."""
    operands, values, options = list[str](), list[str](), list[str]()
    for previous, word in pairwise(words):
        follows_option = previous.startswith("-") and "=" not in previous
        if follows_option and _takes_secret(previous):
            continue
        key, equals, value = word.partition("=")
        if "://" in key:
            after_login = word.partition("://")[2].rpartition("@")[2]
            host_and_path = after_login.partition("?")[0]
            operands += _list_plain_parts(host_and_path)
        elif equals:
            if not _takes_secret(key):
                values += _list_plain_parts(value)
        elif word.startswith("-"):
            # A short option may have a password attached.
            options += _list_plain_parts(word[2:] if word.startswith("--") else word[1:2])
        elif follows_option:
            values += _list_plain_parts(word)
        else:
            operands += _list_plain_parts(word)
    return [*operands, *values, *options]


def _takes_secret(option: str) -> bool:
    return looks_secret(option) or _LOGIN_OPTION.fullmatch(option) is not None


def _list_plain_parts(path: str) -> Iterator[str]:
    """Yield the parts of a path that consist of words, the last first. Alerts show a name, so it must hold no token."""
    for part in reversed(path.split("/")):
        if part not in _FILLERS and all(map(_PLAIN_WORD.fullmatch, re.split("[-_.:]+", part))):
            yield _to_name(part)


def _list_clashes(namings: Sequence[_Naming]) -> list[list[_Naming]]:
    by_name = defaultdict[str, list[_Naming]](list)
    for naming in namings:
        by_name[naming.name].append(naming)
    return [group for group in by_name.values() if len(group) > 1]


def _add_details(group: Sequence[_Naming]) -> None:
    """Extend each name by its first detail that the lines do not all have."""
    shared = set.intersection(*(set(naming.details) for naming in group))
    for naming in group:
        naming.details = [word for word in naming.details if word not in shared]
        if naming.details:
            naming.name += f"-{naming.details.pop(0)}"


def _to_name(path: str) -> str:
    return re.sub(r"[^A-Za-z0-9._-]+", "-", path.rpartition("/")[2]).strip("-.")


def take_name(base: str, taken: dict[str, int]) -> str:
    """Add a number if the name is in ``taken``, which keeps each name's last number."""
    name = base
    while name in taken:
        taken[base] += 1
        name = f"{base}-{taken[base]}"
    taken[name] = 1
    return name
