"""Parses systemd's values: specifiers, quoted words, booleans and time spans."""

from __future__ import annotations

import getpass
import re
from pathlib import Path
from typing import Final

from cronstable_systemd.units import NotConvertible, Setting, Unit

_SYSTEM_PATHS: Final = {"t": "/run", "S": "/var/lib", "C": "/var/cache", "L": "/var/log", "E": "/etc"}
_ESCAPES: Final = dict(zip("abfnrtvs\\\"'", "\a\b\f\n\r\t\v \\\"'", strict=True))
_ESCAPE: Final = r"\\(?:x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|U000[0-9a-fA-F]{5}|.)"
_PIECE: Final = re.compile(r""""((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|((?:\\.|[^\s"'\\])+)|(\s+)|(.)""")
_UNIT_SECONDS: Final = {
    "usec us µs": 1e-6,
    "msec ms": 1e-3,
    "seconds second sec s": 1.0,
    "minutes minute min m": 60.0,
    "hours hour hr h": 3600.0,
    "days day d": 86_400.0,
    "weeks week w": 604_800.0,
    "months month M": 2_629_800.0,
    "years year y": 31_557_600.0,
}
_SECONDS: Final = {"": 1.0} | {name: size for names, size in _UNIT_SECONDS.items() for name in names.split()}
_SPAN_PART: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?|\.[0-9]+)\s*([a-zA-Zµ]*)\s*")


def is_user_unit(unit: Unit) -> bool:
    """Return True for a unit of a user's service manager."""
    return unit.path.absolute().parent.parts[-2:] == ("systemd", "user")


def expand(unit: Unit, setting: Setting, text: str) -> str:
    """Replace the specifiers, such as ``%i``. A user unit gets the name and home of the user who imports it."""
    stem = unit.name.rpartition(".")[0]
    prefix, _, instance = stem.partition("@")
    known = {"%": "%", "n": unit.name, "N": stem, "p": prefix, "i": instance, "j": prefix.rpartition("-")[2]}
    known |= {name.upper(): _unescape_name(known[name]) for name in "pij"}
    known |= {"f": f"/{_unescape_name(instance or prefix)}", "T": "/tmp", "V": "/var/tmp"}
    if is_user_unit(unit):
        known |= {"h": str(Path.home()), "u": getpass.getuser()}
    else:
        known |= {"h": "/root", "u": "root", "g": "root", "U": "0", "G": "0", **_SYSTEM_PATHS}

    def replace(match: re.Match[str]) -> str:
        if match[1] not in known:
            raise NotConvertible(setting.place, f"{match[0]} has no fixed value; write the value, or %% for a % sign")
        return known[match[1]]

    return re.sub(r"%([a-zA-Z0-9%])", replace, text)


def _unescape_name(text: str) -> str:
    data = re.sub(rb"\\x([0-9a-fA-F]{2})", lambda match: bytes([int(match[1], 16)]), text.replace("-", "/").encode())
    return data.decode(errors="replace")


def split_words(unit: Unit, setting: Setting) -> list[str | None]:
    """Return the words of a value, unquoted and expanded. None stands for a bare ``;``, which separates commands."""
    words: list[tuple[str, str]] = [("", "")]  # as written, and unquoted
    for match in _PIECE.finditer(setting.value):
        if match[5] is not None:
            raise NotConvertible(setting.place, f"{setting.key} has a quote that is not closed")
        if match[4] is not None:
            words.append(("", ""))
        else:
            text = re.sub(_ESCAPE, _unescape, match[1] or match[2] or match[3] or "")
            words[-1] = (words[-1][0] + match[0], words[-1][1] + text)
    if any("\0" in word for _, word in words):
        raise NotConvertible(setting.place, f"{setting.key} has a NUL")
    plain = {";": None, "\\;": ";"}
    return [plain[raw] if raw in plain else expand(unit, setting, word) for raw, word in words if raw]


def _unescape(match: re.Match[str]) -> str:
    code = match[0][1:]
    if len(code) == 1:
        return _ESCAPES.get(code, match[0])
    return chr(int(code, 8) if code[0].isdigit() else int(code[1:], 16))


def is_true(setting: Setting | None) -> bool:
    """Return the value of a boolean that is false by default."""
    return setting is not None and setting.value.lower() in ("1", "yes", "y", "true", "t", "on")


def parse_span(setting: Setting) -> float | None:
    """Return the seconds of a time span such as ``1h 30min``, or None for ``infinity``."""
    if setting.value == "infinity":
        return None
    parts = _SPAN_PART.findall(setting.value)
    if _SPAN_PART.sub("", setting.value) or any(unit not in _SECONDS for _, unit in parts):
        raise NotConvertible(setting.place, f"{setting.key} is not a time span, such as `90s` or `1h 30min`")
    return sum(float(number) * _SECONDS[unit] for number, unit in parts)
