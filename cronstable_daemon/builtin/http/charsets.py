"""Reads the charset that a request or an answer declares."""

from email.message import Message


def parse_charset(content_type: str) -> str:
    """Return the charset that a media type names, or "" if its parameters are malformed. The default is UTF-8."""
    message = Message()
    message["Content-Type"] = content_type
    try:
        return message.get_content_charset("utf-8")
    except ValueError:
        return ""


def is_known(charset: str) -> bool:
    """Return True if Python has a codec for text of this name."""
    try:
        "a".encode(charset, "replace")
    except LookupError, ValueError:
        return False
    return True
