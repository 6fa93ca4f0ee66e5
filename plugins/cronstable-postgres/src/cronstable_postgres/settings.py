"""Parses ``cluster.postgres`` and ``state.postgres``. No message quotes the URL."""

from collections.abc import Mapping
from typing import Final, cast

from msgspec import Struct

from cronstable.api import InvalidSettings, Problem, Seconds, SecretSource, Section, TlsFiles, redact_url
from cronstable_postgres.layout import IDENTIFIER_RULE, is_identifier
from cronstable_postgres.schema import DEFAULT_NAMESPACE, DEFAULT_TTL
from cronstable_postgres.url import check_url

_LIBPQ_NAMES: Final = {"service": "service", "host": "host", "port": "port", "database": "dbname", "username": "user"}


class Settings(Struct, frozen=True):
    """One parsed section. ``parameters`` have libpq's names. ``namespace`` is the name of the election or state."""

    url: str
    parameters: Mapping[str, str]
    password: SecretSource | None
    tls: TlsFiles | None
    schema: str | None
    namespace: str
    ttl: Seconds

    @property
    def location(self) -> str:
        """The server and schema for display, without secrets."""
        keys = {**self.parameters, "schema": self.schema}
        parts = [redact_url(self.url), *(f"{key}={value}" for key, value in keys.items() if value)]
        return " ".join(parts).strip() or "libpq's default server"

    def __repr__(self) -> str:
        return f"Settings({self.location}, {self.namespace})"


def parse(section: Section) -> Settings:
    """Validate a section beyond its JSON Schema. Raise ``InvalidSettings`` with all problems."""
    problems: list[Problem] = []
    texts: dict[str, str] = {}
    for key, value in section.items():
        if not isinstance(value, str):
            continue
        if value.strip() and value.strip().isprintable():
            texts[key] = value.strip()
        else:
            message = f"{key} must not be blank or contain control characters"
            problems.append(Problem((key,), message, hint="give it a value, or leave the key out"))
    if isinstance(port := section.get("port"), int | float):
        texts["port"] = str(int(port))
    url, schema = texts.get("url", ""), texts.get("schema")
    if url:
        problems += check_url(url, has_tls=section.get("tls") is not None)
    if schema is not None and not is_identifier(schema):
        problems.append(Problem(("schema",), f"schema {IDENTIFIER_RULE}", hint="choose a shorter name"))
    tls = None if section.get("tls") is None else TlsFiles.parse(section["tls"], problems)
    ttl = cast("float", section.get("ttl", DEFAULT_TTL))
    if problems:
        raise InvalidSettings(problems)
    parameters = {name: texts[key] for key, name in _LIBPQ_NAMES.items() if key in texts}
    namespace = texts.get("electionName", texts.get("namespace", DEFAULT_NAMESPACE))
    return Settings(url, parameters, SecretSource.of(section.get("password")), tls, schema, namespace, ttl)
