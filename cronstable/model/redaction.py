"""Detects secrets by position or form, and removes them from text."""

import json
import re
from base64 import b64decode
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final
from urllib.parse import unquote, unquote_plus

from cronstable.model.job import MASK, SECRET_SOURCES, Json
from cronstable.model.secret_names import is_plain_setting, key_looks_secret, looks_secret

MIN_SECRET_LENGTH: Final = 4
"""The length of the shortest secret that is redacted. Masking shorter ones would only garble the text."""

MAX_ESCAPE_LEVELS: Final = 2
"""A line of JSON may quote other JSON, such as the body of a request."""

_JSON_ESCAPE: Final = re.compile(
    r'\\(?:["\\/bfnrt]|u(?i:d[89ab][0-9a-f]{2})\\u(?i:d[c-f][0-9a-f]{2})|u(?i:[0-9a-f]{4}))'
)
"""Matches the escape of one character. One beyond U+FFFF takes a pair of surrogates."""
_URL_WITH_PATH: Final = re.compile(r"://[^\s/?#]*(/+[^\s/]|/*[?#])|\?[\w.%-]+=")
_ASSIGNMENT: Final = re.compile(r"""(?<![\w.-])([\w.-]+)["'\\]*\s*[:=]+\s*(?=\S)""")


def is_secret_path(path: Sequence[object]) -> bool:
    """Return True if any key on ``path`` suggests a secret. Reporter names, as in ``report.webhook``, are exempt."""
    for at, part in enumerate(path):
        if isinstance(part, str) and key_looks_secret(part):
            is_reporter_name = at > 0 and _is_reporter(path[at - 1 : at + 2])
            if not is_reporter_name:
                return True
    return False


def _is_reporter(parts: Sequence[object]) -> bool:
    """Return True if the three path parts have the form ``report``, reporter name, key."""
    return len(parts) == 3 and parts[0] == "report" and not str(parts[2]).isdigit()


def contains_secret(text: str) -> bool:
    """Return True if the form of ``text`` suggests that it contains a secret.

    This covers URLs with user info, a path or a query, ``user:password@host``, and assignments to secret names such as
    ``PASSWORD=x`` or ``Authorization: x``.
    """
    if _URL_WITH_PATH.search(text) is not None or any(looks_secret(name) for name in _ASSIGNMENT.findall(text)):
        return True
    # A password in a URL can contain any character, even a space.
    return "://" in text.rpartition("@")[0] or any(":" in word.rpartition("@")[0] for word in text.split())


def find_secret_sources(value: object) -> Iterator[Mapping[str, Json]]:
    """Yield every secret source (a mapping of ``value``, ``fromFile`` or ``fromEnvVar``) nested in ``value``.

    No schema is used, so this also finds the secrets in the section of an uninstalled plugin.
    """
    if isinstance(value, Mapping):
        if value and value.keys() <= SECRET_SOURCES:
            yield value
            return
        for child in value.values():
            yield from find_secret_sources(child)
    elif isinstance(value, list | tuple):
        for child in value:
            yield from find_secret_sources(child)


_PART: Final = re.compile(r"""(?<![\w.-])(?:([\w.-]+)(?:=(?!=|$)|"\s*:\s*)"?)?([^\s/?#&;,:@"'{}\[\]]+)""")
"""A value between separators, with its name if it follows ``name=`` or ``"name":``."""
_NAMED_VALUE: Final = re.compile(r"(?<![\w.-])([\w.-]+)=([^\s&;]+)")
_ORDINARY: Final = re.compile(r"(?!.*(?i:secret|token|passw))[A-Z]?[a-z]{1,14}([-_.][a-z]{1,14})*|[0-9.-]{1,10}")
_KEYWORDS: Final = frozenset({"true", "false", "null", "http", "https", "basic", "bearer", "token"})
_URL: Final = re.compile(r"[\w+.-]+://(?:([^\s/]*)@)?[^\s/?#]*(\S*)")
_BASIC_LOGIN: Final = re.compile(r"basic\s+(\S+)", re.IGNORECASE)


def list_secret_parts(secret: str, *, keep_words: bool) -> set[str]:
    """Return ``secret`` and each part that a program may print alone. Parts under four characters are left out.

    Parts are lines, path segments, the values of a query, a cookie or a JSON object, and the halves of a login. Each is
    also listed without its percent escapes. With ``keep_words``, an ordinary word or a short number is no part, unless
    its name suggests a secret.
    """
    parts = {secret, *(line.strip() for line in secret.splitlines())}
    text = secret.strip()
    if url := _URL.fullmatch(text):
        login, path_and_query = url.groups("")
        user, _, password = login.partition(":")
        parts |= {password or user, path_and_query}
        text = f"{user} {path_and_query}"
    elif basic := _BASIC_LOGIN.fullmatch(text):
        with suppress(ValueError):  # It is not a login in base64.
            parts.update(b64decode(basic[1], validate=True).decode().split(":", 1))
    for name, value in (*_PART.findall(text), *_NAMED_VALUE.findall(text)):
        is_named = looks_secret(name) and not is_plain_setting(name, value)
        is_word = keep_words and _ORDINARY.fullmatch(value) and not is_named
        if not is_word and value.lower() not in _KEYWORDS:
            parts.add(value)
    forms = (form for part in parts for form in (part, unquote(part), unquote_plus(part)))
    return {form for form in forms if len(form) >= MIN_SECRET_LENGTH}


class Mask:
    """Replaces secrets in text, longest first. A secret's lines and a URL's parts are replaced alone too.

    A secret is also found where JSON has escaped some of its characters.
    """

    def __init__(self, secrets: Iterable[str]) -> None:
        self._secrets = set(secrets)
        self._parts: list[str] | None = None

    def add(self, secrets: Iterable[str]) -> None:
        """Mask these secrets too."""
        self._secrets.update(secrets)
        self._parts = None

    def apply(self, text: str, *, start: int = 0, is_cut: bool = False, is_unfinished: bool = False) -> str:
        """Return the text from ``start`` on, without secrets. One that begins before ``start`` is masked too.

        ``is_cut``: the text may begin within a secret, so as much is left out as the rest of a secret can fill.
        ``is_unfinished``: the text may end within a secret, so all of it is left out if there are any.
        The text is never compared with the beginning or the end of a secret. The result would confirm a guess of it.
        """
        if self._parts is None:
            parts = {part for secret in self._secrets for part in _list_masked_parts(secret)}
            self._parts = sorted(parts, key=lambda part: (-len(part), part))
        if not self._parts:
            return text[start:]
        if is_unfinished:
            return ""
        if is_cut:
            start = max(start, len(self._parts[0]) - 1)
        # A substring search is many times faster than a regular expression, and most output has no secret.
        present = sorted(_find_spellings(self._parts, text, MAX_ESCAPE_LEVELS), key=lambda part: (-len(part), part))
        if not present:
            return text[start:]
        # The pattern has the mask too, so that a secret is not found inside an earlier mask.
        pattern = re.compile("|".join(map(re.escape, [*present, MASK])))
        for found in pattern.finditer(text):
            if found.end() > start:
                start = min(start, found.start())
                break
        return pattern.sub(MASK, text[start:])


def _find_spellings(parts: Sequence[str], text: str, levels: int) -> set[str]:
    """Return the parts that are in ``text``, and each piece of it that spells one with up to ``levels`` of escapes."""
    found = {part for part in parts if part in text}
    if not levels or "\\" not in text:
        return found
    decoded = _JSON_ESCAPE.sub(lambda escape: _decode_escape(escape[0]), text)
    if len(decoded) == len(text) or not (inner := _find_spellings(parts, decoded, levels - 1)):
        return found
    # Each escape has become one character. `saved[n]` is how much shorter the first n escapes have made the text.
    places, saved = [], [0]
    for escape in _JSON_ESCAPE.finditer(text):
        places.append(escape.start() - saved[-1])
        saved.append(saved[-1] + len(escape[0]) - 1)
    for part in inner:
        for match in re.finditer(re.escape(part), decoded):
            start, end = (index + saved[bisect_left(places, index)] for index in match.span())
            found.add(text[start:end])
    return found


@lru_cache(maxsize=1024)
def _decode_escape(escape: str) -> str:
    return str(json.loads(f'"{escape}"'))


def _list_masked_parts(secret: str) -> Iterator[str]:
    parts = {secret, secret.strip(), *(line.strip() for line in secret.splitlines())}
    if _URL.fullmatch(secret.strip()):
        parts.update(part for part in list_secret_parts(secret, keep_words=True) if not part.startswith("/"))
    # A secret's own line ending would join two lines of the output.
    return (part for part in parts if len(part) >= MIN_SECRET_LENGTH and not part.endswith("\n"))
