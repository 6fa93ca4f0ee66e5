"""Reads an ``EnvironmentFile`` as systemd.exec(5) defines it, and names the lines that ``env_file`` reads otherwise."""

import re
from dataclasses import dataclass, field
from typing import Final

_QUOTED: Final = r"""'(?P<single>[^']*+)'?|"(?P<double>(?:\\.?|[^"\\])*+)"?"""
_ENTRY: Final = re.compile(
    r"(?P<comment>[#;](?:\\.?|[^\\\r\n])*+)"
    r"|(?P<name>[^ \t\r\n][^=\r\n]*+)"
    rf"(?:=(?P<value>(?P<quoted>(?:[ \t]*+(?:{_QUOTED}))*+)[ \t]*+(?P<plain>(?:\\.?|[^\\\r\n])*+)))?",
    re.DOTALL,
)
"""A comment, an assignment or a stray line. Quotes count only at the start of a value, and may span lines."""
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_QUOTED_WITH_COMMENT: Final = re.compile(r"""("(?:[^"\\]|\\.)*+"|'[^']*+')(?:\s++#.*|#[^"']*+)""")


@dataclass(slots=True)
class EnvFile:
    """The ``variables`` that systemd takes from a file. ``differences`` are lines and texts, and never hold a value."""

    variables: dict[str, str] = field(default_factory=dict)
    differences: list[tuple[int, str]] = field(default_factory=list)


def parse_env_file(text: str) -> EnvFile:
    """Return the variables in the text, and the differences."""
    found, line, counted = EnvFile(), 1, 0
    for entry in _ENTRY.finditer(text):
        line, counted = line + text.count("\n", counted, entry.start()), entry.start()
        name = (entry["name"] or "").rstrip(" \t")
        if entry["value"] is not None and _NAME.fullmatch(name):
            found.variables[name] = _unquote(entry["quoted"]) + _unescape(entry["plain"])
            difference = _compare_value(name, entry["value"], found.variables[name])
        else:
            difference = _compare_ignored(entry)
        if difference is not None:
            found.differences.append((line, difference))
    return found


def _unquote(text: str) -> str:
    unquoted = []
    for piece in re.finditer(_QUOTED, text, re.DOTALL):
        if piece["single"]:
            unquoted.append(piece["single"])
        elif piece["double"]:
            unquoted.append(re.sub(r'\\(?:(["\\`$])|\n|\Z)', r"\1", piece["double"]))
    return "".join(unquoted)


def _unescape(text: str) -> str:
    *pieces, last = re.split(r"\\(?:[\r\n]|\Z|(.))", text)
    return "".join(filter(None, pieces)) + last.rstrip(" \t")


def _compare_value(name: str, written: str, value: str) -> str | None:
    """Describe how ``env_file`` gives another value. It reads one line, and removes only one pair of quotes."""
    if re.search(r"[\r\n]", written):
        return f"the value of {name} spans lines, which `env_file` cannot read; join them, or use `environment`"
    read = written.strip()
    if commented := _QUOTED_WITH_COMMENT.fullmatch(read):
        read = commented[1]
    if len(read) >= 2 and read[0] == read[-1] and read[0] in "'\"":
        read = read[1:-1]
    if read == value:
        return None
    if "\\" in written:
        return f"{name} keeps backslashes that systemd removes; write the value in single quotes, without escapes"
    if commented:
        return f"systemd adds the comment to the value of {name}, and `env_file` does not; move it to its own line"
    return f"{name} keeps quotes that systemd removes; write the value in one pair of single quotes"


def _compare_ignored(entry: re.Match[str]) -> str | None:
    """Describe how ``env_file`` reads text that systemd ignores."""
    if (comment := entry["comment"]) is None:
        if entry["value"] is not None and re.fullmatch(r"(?:export\s+)?[A-Za-z_][\w.-]*\s*", entry["name"]):
            return "systemd ignores this variable for its name or its `export`, and `env_file` sets it; remove the line"
        return "systemd ignores this line, and `env_file` refuses it; begin it with #"
    if comment.startswith(";"):
        return "`env_file` refuses a comment that begins with a semicolon; begin it with #"
    if re.search(r"\n[ \t]*+[^#\s]", comment):
        return "systemd may continue this comment on the next line, and `env_file` does not; remove the last backslash"
    return None
