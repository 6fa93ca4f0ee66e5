"""Reads the apiserver's error answers."""

import re
from collections.abc import Mapping
from typing import Final

from cronstable.api import HttpResponse, Json, Seconds
from cronstable_k8s.record import parse_object

_MISSING_PERMISSION: Final = re.compile(
    r'User "[^"]*" cannot \w+ resource "[\w/]*"( in API group "[\w.-]*")?( in the namespace "[\w-]*")?'
)


def decode_status(answer: HttpResponse) -> Mapping[str, Json]:
    """Return the answer's Status object. It is empty for other content, such as a proxy's error page."""
    document = parse_object(answer.content)
    return document if document.get("kind") == "Status" else {}


def extract_message(answer: HttpResponse) -> str:
    """Return the message of a Status or else the whole content, without a token that a proxy has echoed.

    It may quote the secrets of a Job, so mask it before you shorten it.
    """
    message = decode_status(answer).get("message") or answer.content.decode("utf-8", "replace")
    return re.sub(r"(?i)\b(Bearer) +[\w.~+/=-]{8,}", r"\1 [redacted]", str(message).strip())


def find_missing_permission(answer: HttpResponse) -> str | None:
    """Return the phrase ``User ... cannot ...`` of an answer, or None. That phrase has no secret."""
    found = _MISSING_PERMISSION.search(extract_message(answer))
    return found[0] if found else None


def parse_retry_after(text: str | None) -> Seconds:
    """Parse a ``Retry-After`` header. The default is one second."""
    try:
        return max(0.0, float(text or 1))
    except ValueError:
        return 1.0
