"""Finds the lookalike characters that web pages and word processors put into text.

They are reported and never replaced in a command or value, because they may be intended. Messages name the character
and do not quote the text, which may be a secret.
"""

import re
import unicodedata
from typing import Final

from cronstable.config.shell_text import remove_quoted

SPACES: Final = "\xa0\u2000-\u200a\u202f\u205f\u3000"
"""The content of a character class for spaces that neither YAML nor a shell treats as one."""
_INVISIBLE: Final = "\xa0\xad\u2007\u200b\u202f\u2060\ufeff"
_QUOTES: Final = "\u2018-\u201f\xab\xbb"
_DASHES: Final = "\u2010-\u2015\u2212"


def name_character(character: str) -> str:
    """Return a name such as ``U+00A0 (no-break space)``."""
    name = unicodedata.name(character, "carriage return" if character == "\r" else "control character")
    return f"U+{ord(character):04X} ({name.lower()})"


def may_be_pasted(text: str) -> bool:
    """Return True if ``text`` has any character that the checks below look for."""
    return not text.isascii() and re.search(f"[{SPACES}{_INVISIBLE}{_QUOTES}{_DASHES}]", text) is not None


def check_command(command: str) -> str | None:
    """Describe the first lookalike in a shell command. Typography within plain quotes is taken as intended."""
    if not may_be_pasted(command):
        return None
    found = re.search(f"[{_INVISIBLE}]", command) or re.search(
        rf"[{SPACES}{_QUOTES}]|(?<=[\s-])[{_DASHES}](?=\S)", remove_quoted(command)[0]
    )
    return _describe(found[0]) if found else None


def check_value(value: str, *, quoted: bool = False) -> str | None:
    """Describe an invisible character in a value, or typographic quotes or an option's dash that start it."""
    if not may_be_pasted(value):
        return None
    if not quoted and re.fullmatch(f"[{_QUOTES}].*[{_QUOTES}\"']|[{_DASHES}]+[a-zA-Z]\\S*", value):
        return _describe(value[0])
    found = re.search(f"[{_INVISIBLE}]", value)
    return _describe(found[0]) if found else None


def check_line_end(line: str) -> str | None:
    """Describe a character at which an editor may break ``line`` although the file's lines end otherwise."""
    found = None if line.isprintable() else re.search("[\r\x85\u2028\u2029]", line.strip())
    if found is None:
        return None
    return f"{name_character(found[0])} does not end the line here; save the file with one kind of line end"


def _describe(character: str) -> str:
    remedies = {SPACES: "type a plain space", _QUOTES: "type a plain quote (\" or ')", _DASHES: "type - or --"}
    remedy = next((text for kind, text in remedies.items() if re.match(f"[{kind}]", character)), "remove it")
    return f"contains {name_character(character)}, which is kept as an ordinary character; {remedy}"
