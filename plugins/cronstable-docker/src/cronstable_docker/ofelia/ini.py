"""Reads ofelia's INI file, which has the syntax of Git's configuration."""

import re
from collections.abc import Iterator
from typing import Final

from cronstable_docker.ofelia.entries import Entry, NotConvertible

_SECTION: Final = re.compile(r'\[\s*([\w-]+)\s*(?:"((?:[^"\\]|\\.)*)"\s*)?\]\s*(?:[;#].*)?')
_OPTION: Final = re.compile(r"([\w-]+)\s*(?:=(.*)|[;#].*)?")
_ESCAPES: Final = {"n": "\n", "t": "\t", "b": "\b", '"': '"', "\\": "\\"}


def read_ini(text: str, path: str, remarks: list[str]) -> list[Entry]:
    """Return the sections. Those with the same heading are merged."""
    entries: dict[tuple[str, str], Entry] = {}
    entry = None
    for place, line in _join_lines(text, path):
        if section := _SECTION.fullmatch(line):
            key = section[1].lower(), re.sub(r"\\(.)", r"\1", section[2] or "")
            entry = entries.setdefault(key, Entry(*key, place))
        elif (option := _OPTION.fullmatch(line)) and entry is not None:
            value = "true" if option[2] is None else _parse_value(option[2].strip(), place, remarks)
            entry.add(option[1], value, place)
        else:
            raise NotConvertible(place, 'expected a section such as [job-exec "NAME"], or KEY = VALUE below one')
    return list(entries.values())


def _join_lines(text: str, path: str) -> Iterator[tuple[str, str]]:
    """Yield the place and text of each line that is no comment. A backslash at its end continues it."""
    lines = enumerate(re.split("\r\n|\r|\n", text), 1)
    for number, line in lines:
        line = line.strip()
        if not line or line[0] in ";#":
            continue
        while (len(line) - len(line.rstrip("\\"))) % 2:
            line = line[:-1] + next(lines, (0, ""))[1].rstrip()
        yield f"{path}:{number}", line


def _parse_value(text: str, place: str, remarks: list[str]) -> str:
    """Remove double quotes, escapes and the comment. Single quotes do not protect ``;`` or ``#``."""
    value, is_quoted, kept = "", False, 0
    for token in re.finditer(r"\\.|.", text):
        char = token[0]
        if char in (";", "#") and not is_quoted:
            if value[-1:].strip() or value.count("'") % 2:
                remarks.append(f"{place}: ofelia takes the text after {char} for a comment, so it is left out here too")
            break
        if char == '"':
            is_quoted = not is_quoted
        elif len(char) == 2 and char[1] not in _ESCAPES:
            raise NotConvertible(place, "ofelia does not know this escape; write a backslash as \\\\")
        else:
            value += _ESCAPES[char[1]] if len(char) == 2 else char
        kept = len(value) if is_quoted or not char.isspace() else kept
    if is_quoted:
        raise NotConvertible(place, "a double quote is not closed")
    return value[:kept]
