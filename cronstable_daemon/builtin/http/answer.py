"""Turns the body of an answer into a run's output: decoded, masked, and with overlong lines shortened."""

import codecs
import html
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Final
from urllib.parse import quote, quote_plus

from jinja2.filters import do_forceescape

from cronstable.api import HttpByteStream, HttpStream
from cronstable_daemon.builtin.http.charsets import is_known, parse_charset

LONGEST_LINE: Final = 1 << 20
"""The most characters in a line of the output. It limits the memory of each open request."""

KEPT_OF_LONG_LINE: Final = 60_000
"""The characters kept from the end of a longer line. A live log shows that many."""

_OVERLONG: Final = "[.... the start of a long line is left out ...] "
_CUT_WORD: Final = re.compile(r"^[\w+/=.~%-]{0,4096}")
_UNDECODABLE: Final = b"[.... the rest of the answer cannot be decompressed ...]\n"
_MIN_SECRET_LENGTH: Final = 4


async def copy_answer(response: HttpStream, secrets: Iterable[str], write: Callable[[bytes], Awaitable[None]]) -> None:
    """Read the answer to its end and write it as UTF-8. Raise ``OSError`` if it breaks off."""
    charset = parse_charset(response.headers.get("content-type", ""))
    decoder = _MaskingDecoder(charset if is_known(charset) else "utf-8", secrets)
    pieces = response.pieces if isinstance(response, HttpByteStream) else _restore_line_ends(response.lines)
    try:
        async for piece in pieces:
            if text := decoder.add(piece):
                await write(text)
    except ValueError:
        await write(_UNDECODABLE)
        return
    if text := decoder.add(b"", final=True):
        await write(text)


async def _restore_line_ends(lines: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    async for line in lines:
        yield line + b"\n"


class _MaskingDecoder:
    """Decodes pieces and buffers an incomplete line, because it may end within a secret."""

    def __init__(self, codec: str, secrets: Iterable[str]) -> None:
        self._decoder = codecs.getincrementaldecoder(codec)("replace")
        self._hidden: set[str] = set()
        for secret in secrets:
            for form in _list_forms(secret, codec):
                self._hidden.update(line for line in form.splitlines() if len(line) >= _MIN_SECRET_LENGTH)
        self._rest = ""  # the incomplete line
        self._is_cut = False  # True if that line has lost its start

    def add(self, piece: bytes, *, final: bool = False) -> bytes:
        """Return the lines that ``piece`` completes."""
        try:
            decoded = self._decoder.decode(piece, final)
        except UnicodeError:  # UTF-16 and UTF-32 reject a text without a byte order mark, even with errors="replace".
            decoded = "\N{REPLACEMENT CHARACTER}"
        *whole, rest = decoded.split("\n")
        is_first_cut = self._is_cut
        if whole:
            whole[0] = self._rest + whole[0]
            self._rest = ""
            self._is_cut = False
        self._rest += rest
        if final and self._rest:
            whole.append(self._rest)
        elif len(self._rest) > LONGEST_LINE:
            self._rest = self._rest[-LONGEST_LINE // 2 :]
            self._is_cut = True
        for index, line in enumerate(whole):
            if len(line) > LONGEST_LINE or (is_first_cut and index == 0):
                whole[index] = self._keep_end(line)
        text = "\n".join([*whole, ""])
        return _mask(text, self._hidden).encode("utf-8", "replace")

    def _keep_end(self, line: str) -> str:
        """Mask a line, and then shorten it. The cut word goes too, because the host knows further secrets."""
        return _OVERLONG + _CUT_WORD.sub("", _mask(line, self._hidden)[-KEPT_OF_LONG_LINE:])


def _list_forms(secret: str, codec: str) -> list[str]:
    """Return the forms in which an answer may quote ``secret``. Error pages often quote the request."""
    if secret.isascii() and secret.isalnum():
        return [secret]
    data = secret.encode("utf-8", "replace")
    in_json = json.dumps(secret)[1:-1]
    return [
        secret,
        data.decode(codec, "replace"),
        secret.encode("latin-1", "replace").decode(codec, "replace"),  # from a server that does not declare Latin-1
        in_json,
        in_json.replace("/", "\\/"),
        json.dumps(secret, ensure_ascii=False)[1:-1],
        quote(data, safe=""),
        quote_plus(data),
        quote_plus(secret, encoding=codec, errors="replace"),
        html.escape(secret),
        str(do_forceescape(secret)),
    ]


def _mask(text: str, hidden: Iterable[str]) -> str:
    """Mask every character that belongs to a secret, also where two secrets overlap."""
    spans = []
    for secret in hidden:
        start = text.find(secret)
        while start >= 0:
            spans.append((start, start + len(secret)))
            start = text.find(secret, start + len(secret))
    kept = []
    position = 0
    for start, end in sorted(spans):
        if start >= position:
            kept += [text[position:start], "[redacted]"]
        position = max(position, end)
    return "".join([*kept, text[position:]])
