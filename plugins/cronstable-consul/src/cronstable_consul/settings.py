"""Parses ``cluster.consul``."""

import re
from urllib.parse import urlsplit

from msgspec import Struct

from cronstable.api import (
    InvalidSettings,
    Problem,
    Seconds,
    SecretSource,
    Section,
    TlsFiles,
)
from cronstable_consul.schema import DEFAULT_ELECTION, DEFAULT_TTL


class Settings(Struct, frozen=True):
    """The parsed section. ``url`` and ``election`` have no trailing slash."""

    url: str
    election: str
    ttl: Seconds
    datacenter: str | None
    token: SecretSource | None
    tls: TlsFiles


def parse(section: Section) -> Settings:
    """Validate the section beyond its schema. Raise ``InvalidSettings`` with all problems."""
    problems: list[Problem] = []
    settings = Settings(
        url=str(section.get("url", "")).strip().rstrip("/"),
        election=str(section.get("electionName", DEFAULT_ELECTION)).strip("/"),
        ttl=float(str(section.get("ttl", DEFAULT_TTL))),
        datacenter=str(section.get("datacenter") or "") or None,
        token=SecretSource.of(section.get("token")),
        tls=TlsFiles.parse(section.get("tls"), problems),
    )
    if mistake := _check_url(settings.url):
        problems.append(Problem(("url",), f"url {mistake}", hint="write http://HOST:8500 or https://HOST:8501"))
    if not all(part.strip(". ") and part.isprintable() for part in settings.election.split("/")):
        message = "electionName must be a printable path without empty parts, '.' or '..'"
        problems.append(Problem(("electionName",), message, hint=f"leave the key out for {DEFAULT_ELECTION}"))
    if settings.tls and settings.url.startswith("http://"):
        problems.append(Problem(("tls",), "tls has no effect with http://", hint="use https:// or leave tls out"))
    if problems:
        raise InvalidSettings(problems)
    return settings


def _check_url(text: str) -> str | None:
    """Describe the mistake without quoting the URL, which may contain a token."""
    if not text.startswith(("http://", "https://")):
        return "must begin with http:// or https://"
    if re.search(r"[@?#\s]", text):
        return "must have no credentials, query or spaces; use the keys token and datacenter"
    try:
        url = urlsplit(text)
        if url.port != 0 and re.fullmatch(r"[\w.:-]+", url.hostname or ""):
            return "must end after the port" if url.path else None
    except ValueError:
        pass  # a malformed host or port gets the message below
    return "must name one host, with an optional port from 1 to 65535"
