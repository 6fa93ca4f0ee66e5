"""Splits a command as ofelia does, and translates Compose's variables."""

import re
from collections.abc import Iterator
from typing import Final

_QUOTES: Final = "`'\""
_BRACKETS: Final = {"(": ")", "[": "]", "{": "}"}
_VARIABLE: Final = re.compile(r"\$(?:\$|([A-Za-z_]\w*)|\{([^}]*)\})", re.ASCII)
_SIMPLE_VARIABLE: Final = re.compile(r"([A-Za-z_]\w*)(?::?\?.*|(:-[^$]*))?", re.ASCII | re.DOTALL)


def split_command(text: str) -> list[str]:
    """Return the arguments. No shell is involved, and the rules differ from a shell's.

    A quote or a bracket counts only at the beginning of a word, and its end ends the word. A backslash escapes any
    character, also in quotes. A word that begins with ``|``, ``<``, ``>`` or ``#`` takes the rest of the text.
    """
    tokens, words = iter(re.findall(r"\\.?|.", text, re.DOTALL)), []
    for first in tokens:
        if first.isspace():
            continue
        if first in _QUOTES:
            words.append("".join(map(_unescape, _take_until(tokens, first))))
        elif first in _BRACKETS:
            words.append(first + "".join(map(_unescape, _take_bracketed(tokens, _BRACKETS[first]))))
        elif first in "|<>#":
            words.append(first + "".join(tokens))
        else:
            words.append("".join(map(_unescape, (first, *_take_until(tokens, None)))))
    return words


def _unescape(token: str) -> str:
    return token.removeprefix("\\")


def _take_until(tokens: Iterator[str], end: str | None) -> Iterator[str]:
    """Yield the tokens before ``end``, or before white space if that is None."""
    for token in tokens:
        if token == end or (end is None and token.isspace()):
            return
        yield token


def _take_bracketed(tokens: Iterator[str], closing: str) -> Iterator[str]:
    expected = [closing]
    for token in tokens:
        yield token
        if token == expected[-1]:
            expected.pop()
        elif expected[-1] not in _QUOTES and (token in _QUOTES or token in _BRACKETS):
            expected.append(_BRACKETS.get(token, token))
        if not expected:
            return


def escape(text: str) -> str:
    """Protect plain text from the daemon's expansion of ``${VAR}``."""
    return re.sub(r"\$(?=[${])", "$$", text)


def translate_variables(text: str) -> tuple[str, list[str]]:
    """Return a value of a Compose file in the daemon's syntax, and the names of its variables.

    Raise ``ValueError`` for a form that the daemon does not have.
    """
    names = []

    def translate(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$$"
        if (simple := _SIMPLE_VARIABLE.fullmatch(match[1] or match[2])) is None:
            raise ValueError("has a form of variable that cronstable lacks")
        names.append(simple[1])
        return f"${{{simple[1]}{simple[2] or ''}}}"

    return _VARIABLE.sub(translate, text), names
