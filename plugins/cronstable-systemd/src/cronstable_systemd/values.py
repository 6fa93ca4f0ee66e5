"""Parses systemd's values: specifiers, quoted words, booleans and time spans."""

import re
from contextlib import suppress
from typing import Final

from cronstable_systemd.units import NotConvertible, Setting, Unit

_SYSTEM_PATHS: Final = {"t": "/run", "S": "/var/lib", "C": "/var/cache", "L": "/var/log", "E": "/etc"}
_SYSTEM_USER: Final = {"h": "/root", "u": "root", "g": "root", "U": "0", "G": "0"}
"""These describe the user of the service manager, whatever ``User`` says."""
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


def expand(unit: Unit, setting: Setting, text: str) -> str:
    """Replace the specifiers, such as ``%i``."""
    known = _list_specifiers(unit) if "%" in text else {}

    def replace(match: re.Match[str]) -> str:
        if match[1] not in known:
            raise NotConvertible(setting.place, f"{match[0]} has no fixed value; write the value, or %% for a % sign")
        return known[match[1]]

    return re.sub(r"%([a-zA-Z0-9%])", replace, text)


def _list_specifiers(unit: Unit) -> dict[str, str]:
    stem = unit.name.rpartition(".")[0]
    prefix, _, instance = stem.partition("@")
    known = {"%": "%", "n": unit.name, "N": stem, "p": prefix, "i": instance, "j": prefix.rpartition("-")[2]}
    known |= {name.upper(): _unescape_name(known[name]) for name in "pij"}
    known |= {"f": f"/{_unescape_name(instance or prefix).lstrip('/')}", "T": "/tmp", "V": "/var/tmp"}
    # The paths of a user's manager depend on its environment and its version.
    return known | (_SYSTEM_USER | _SYSTEM_PATHS if unit.user is None else unit.user.specifiers)


def _unescape_name(text: str) -> str:
    data = re.sub(rb"\\x([0-9a-fA-F]{2})", lambda match: bytes([int(match[1], 16)]), text.replace("-", "/").encode())
    return data.decode(errors="replace")


def split_words(unit: Unit, setting: Setting) -> list[str | None]:
    """Return the words of a value, unquoted and expanded. None stands for a bare ``;``, which separates commands."""
    words: list[list[re.Match[str]]] = [[]]
    for match in _PIECE.finditer(setting.value):
        if match[5] is not None:
            raise NotConvertible(setting.place, f"{setting.key} has a quote that is not closed")
        if match[4] is not None:
            words.append([])
        else:
            words[-1].append(match)
    return [_join_word(unit, setting, pieces) for pieces in words if pieces]


def _join_word(unit: Unit, setting: Setting, pieces: list[re.Match[str]]) -> str | None:
    if len(pieces) == 1 and pieces[0][0] in (";", "\\;"):
        return None if pieces[0][0] == ";" else ";"
    word = "".join(re.sub(_ESCAPE, _unescape, piece[1] or piece[2] or piece[3] or "") for piece in pieces)
    with suppress(UnicodeError):
        if "\0" not in word:
            return expand(unit, setting, word.encode(errors="surrogateescape").decode())
    raise NotConvertible(setting.place, f"{setting.key} has a NUL, or an escape that is not UTF-8")


def _unescape(match: re.Match[str]) -> str:
    """Return an escape's character. A byte above 127 becomes a lone surrogate, as ``surrogateescape`` has it."""
    code = match[0][1:]
    if len(code) == 1:
        return _ESCAPES.get(code, match[0])
    number = int(code, 8) if code[0].isdigit() else int(code[1:], 16)
    return chr(number) if code[0] in "uU" else bytes([number]).decode(errors="surrogateescape")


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
