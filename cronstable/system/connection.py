"""Schemas and URL redaction for plugins that connect to a server."""

import re

from cronstable.plugin.descriptors import JsonSchema


def build_tls_schema(description: str) -> JsonSchema:
    """Return the schema of an optional ``tls`` key, which ``TlsFiles.parse`` reads."""
    return _build_schema(
        description,
        ca="File with the CA that signed the server's certificate.",
        cert="File with the client certificate; needs key.",
        key="File with the private key of cert.",
    )


def build_secret_schema(description: str) -> JsonSchema:
    """Return the schema of an optional password or token, which ``SecretSource.of`` reads.

    If the user omits the key, ``parse`` gets None for it.
    """
    return _build_schema(
        description,
        value="The secret itself.",
        fromFile="File that contains the secret.",
        fromEnvVar="Environment variable that contains the secret.",
    )


def _build_schema(description: str, **keys: str) -> JsonSchema:
    return {
        "description": description,
        "type": ["object", "null"],
        "additionalProperties": False,
        "properties": {key: {"description": text, "type": ["string", "null"]} for key, text in keys.items()},
        "default": None,
    }


def redact_url(url: str) -> str:
    """Replace the user, password and query of ``url`` with asterisks. The URL need not be valid."""
    userinfo, at, rest = url.rpartition("@")
    location, question_mark, _ = rest.partition("?")
    if "?" in userinfo:
        rest = "***"  # After a "?", the "@" may be inside a password in the query.
    elif question_mark:
        rest = f"{location}?***"
    if not at:
        return rest
    scheme, slashes, _ = userinfo.partition("://")
    return f"{scheme}://***@{rest}" if slashes else f"***@{rest}"


def redact_urls(text: str, *, paths: bool = False) -> str:
    """Apply ``redact_url`` to each URL in ``text``. ``paths`` also hides the path, which is a webhook's secret."""

    def redact(match: re.Match[str]) -> str:
        url = redact_url(match[0])
        return re.sub(r"(://[^/]*)/.+", r"\1/***", url, count=1) if paths else url

    return re.sub(r"://\S+", redact, text)
