"""Reads a unit with its drop-ins. systemd.unit(5) and systemd.syntax(7) define the format."""

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from typing import Final

from cronstable.api import read_text_file
from cronstable_systemd.managers import Account

DEPENDENCY: Final = r"After|Before|Wants|Requires|Requisite|BindsTo|PartOf|Upholds|Conflicts"
"""The keys that tie a unit to others."""


class NotConvertible(Exception):
    """A timer cannot become a job. The text begins with the file, and the line if one is to blame."""

    def __init__(self, place: object, problem: str) -> None:
        super().__init__(f"{place}: {problem}")


@dataclass(frozen=True, slots=True)
class Setting:
    """One assignment. ``place`` is its file and line."""

    section: str
    key: str
    value: str
    place: str


@dataclass(slots=True)
class Unit:
    """The settings of a unit in their order. ``remarks`` collects what the conversion has to say about them.

    ``obstacles`` has the reasons why a job would do something else. ``user`` is the owner of a user's unit.
    """

    name: str
    path: Path
    user: Account | None = None
    settings: list[Setting] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)
    _read: set[tuple[str, str]] = field(default_factory=set)

    def list_values(self, section: str, *keys: str, resets: bool = True) -> list[Setting]:
        """Return the assignments to the keys that are not empty. If ``resets``, an empty one drops all before it."""
        self._read.update((section, key) for key in keys)
        found: list[Setting] = []
        for setting in self.settings:
            if setting.section != section or setting.key not in keys:
                continue
            if setting.value:
                found.append(setting)
            elif resets:
                found.clear()
        return found

    def get(self, section: str, *keys: str) -> Setting | None:
        """Return the last assignment to any of the keys, unless it is empty."""
        return next(reversed(self.list_values(section, *keys)), None)

    def group_unread(self) -> dict[str, list[Setting]]:
        """Return the assignments in force to each key that the conversion has not asked for."""
        found: dict[str, list[Setting]] = {}
        for setting in self.settings:
            key = setting.key
            if (setting.section, key) in self._read or setting.section.startswith("X-"):
                continue
            # An empty bounding set takes all capabilities away. Any other empty value is a reset.
            if setting.value or key == "CapabilityBoundingSet":
                found.setdefault(key, []).append(setting)
            elif family := re.match("Condition|Assert", key):
                found = {other: each for other, each in found.items() if not other.startswith(family[0])}
            elif not re.fullmatch(rf"{DEPENDENCY}|OnFailure|OnSuccess|\w+MountsFor", key):  # These have no reset.
                found.pop(key, None)
        return found

    def refuse(self, setting: Setting, reason: str, remedy: str) -> None:
        """Note a difference that keeps the timer with systemd."""
        self.obstacles.append(f"{setting.place}: {reason}; {remedy}")

    def remark(self, setting: Setting, text: str) -> None:
        """Note a difference that does not change what the job does."""
        self.remarks.append(f"{setting.place}: {text}")


def read_unit(name: str, folders: Sequence[Path], user: Account | None) -> Unit | None:
    """Return the unit with this name, or None if no folder has it or its template."""
    stem, _, kind = name.rpartition(".")
    names = [name, f"{stem.partition('@')[0]}@.{kind}"] if "@" in stem else [name]
    candidates = (folder / each for each in names for folder in folders)
    path = next((candidate for candidate in candidates if os.path.exists(candidate)), None)
    if path is None:
        return None
    if not path.is_file() or not path.stat().st_size:
        raise NotConvertible(path, "the unit is masked")
    if "@" not in stem and (real := path.resolve().name) != name and real.endswith(f".{kind}"):
        # The name is an alias. The drop-ins of both names apply.
        names.insert(0, real)
    prefixes = [f"{stem[: dash.end()]}.{kind}" for dash in re.finditer("-", stem.partition("@")[0])]
    drop_ins: dict[str, Path] = {}
    for folder in folders:
        for owner in (*names, *reversed(prefixes), kind):
            for file in (folder / f"{owner}.d").glob("*.conf"):
                drop_ins.setdefault(file.name, file)
    unit = Unit(name, path, user)
    for file in (path, *(drop_ins[each] for each in sorted(drop_ins))):
        _parse(file, unit)
    unit.settings += _list_linked_units(names, folders)
    return unit


def _list_linked_units(names: Sequence[str], folders: Sequence[Path]) -> Iterator[Setting]:
    """Yield the dependencies that are links, as in ``backup.service.requires``."""
    for folder, name, key in product(folders, names, ("Wants", "Requires", "Upholds")):
        for link in sorted((folder / f"{name}.{key.lower()}").glob("*")):
            yield Setting("Unit", key, link.name, str(link))


def _parse(path: Path, unit: Unit) -> None:
    section = ""
    for number, line in _join_lines(path):
        if "\0" in line:
            raise NotConvertible(f"{path}:{number}", "the line has a NUL")
        key, equals, value = line.partition("=")
        if line.startswith("[") and line.endswith("]"):
            section = line[1:-1]
        elif line.startswith(".include"):
            raise NotConvertible(f"{path}:{number}", "the import does not follow .include; use a drop-in")
        elif equals and section:
            unit.settings.append(Setting(section, key.strip(), value.strip(), f"{path}:{number}"))
        else:
            unit.remarks.append(f"{path}:{number}: the line is ignored: it is not KEY=VALUE within a section")


def _join_lines(path: Path) -> Iterator[tuple[int, str]]:
    """Yield each line that is no comment, joined with its continuations, and its number."""
    try:
        text = read_text_file(str(path))
    except OSError as error:
        raise NotConvertible(path, f"it cannot be read: {error.strerror}") from None
    first, pieces = 0, list[str]()
    for number, raw in enumerate([*re.split(r"\r\n|[\r\n]", text), ""], 1):
        if raw.lstrip().startswith(("#", ";")):
            continue
        first = first or number
        if (len(raw) - len(raw.rstrip("\\"))) % 2:
            pieces.append(raw[:-1])
            continue
        if line := " ".join([*pieces, raw]).strip():
            yield first, line
        first, pieces = 0, []
