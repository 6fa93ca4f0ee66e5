"""Finds the charset that a request or an answer declares."""

import codecs
import re
from typing import Final

_PARAMETER: Final = re.compile(r""";\s*charset\s*=\s*["']?([\w.:+-]{1,40})""", re.ASCII | re.IGNORECASE)
_XML_DECLARATION: Final = re.compile(rb"""<\?xml\s[^>]{0,100}?encoding\s*=\s*["'](?!utf-?(?:16|32))([\w.-]+)""", re.I)
"""A declaration that can be read as ASCII is not in UTF-16 or UTF-32, whatever it says."""
_NOT_CHARSETS: Final = frozenset({"idna", "punycode", "unicode-escape", "raw-unicode-escape", "utf-7"})


def find_charset(content_type: str, beginning: bytes) -> str | None:
    """Return the codec that the media type or an XML declaration names, or None if it is unknown.

    ``beginning`` is the beginning of the content. The default is UTF-8.
    """
    if parameter := _PARAMETER.search(content_type):
        name = parameter[1]
    elif declaration := _XML_DECLARATION.match(beginning[:200]):
        name = declaration[1].decode()
    else:
        return "utf-8"
    try:
        "".encode(name)  # raises for a codec such as zlib
    except LookupError, UnicodeError:
        return None
    name = codecs.lookup(name).name
    return None if name in _NOT_CHARSETS else name
