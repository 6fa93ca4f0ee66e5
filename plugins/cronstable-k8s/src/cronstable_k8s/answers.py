"""Reads the apiserver's error answers."""

from __future__ import annotations

from collections.abc import Mapping

from cronstable.api import HttpResponse, Json, Seconds
from cronstable_k8s.record import parse_object


def decode_status(answer: HttpResponse) -> Mapping[str, Json]:
    """Return the answer's Status object. It is empty for other content, such as a proxy's error page."""
    document = parse_object(answer.content)
    return document if document.get("kind") == "Status" else {}


def extract_message(answer: HttpResponse) -> str:
    """Return the message of a Status, or the beginning of other content."""
    message = decode_status(answer).get("message")
    return str(message) if message else answer.content[:100].decode("utf-8", "replace").strip()


def parse_retry_after(text: str | None) -> Seconds:
    """Parse a ``Retry-After`` header. The default is one second."""
    try:
        return max(0.0, float(text or 1))
    except ValueError:
        return 1.0
