"""The tables, their version, and the SQL that creates them."""

from collections.abc import Sequence
from typing import Final

VERSION: Final = 1
IDENTIFIER_RULE: Final = "must have 1 to 63 bytes of printable text"
TABLES: Final = ("layout", "keys", "records", "quarantine", "documents")

# Names are bytea, because they may contain NUL and must sort the same under every collation.
_CREATE: Final = """\
CREATE TABLE IF NOT EXISTS {keys} (
    namespace text, lease bytea, key text, value bytea NOT NULL,
    PRIMARY KEY (namespace, lease, key)
);
CREATE SEQUENCE IF NOT EXISTS {numbers} CACHE 1;
CREATE TABLE IF NOT EXISTS {records} (
    namespace text, stream bytea, number bigint, data bytea NOT NULL,
    PRIMARY KEY (namespace, stream, number)
);
CREATE TABLE IF NOT EXISTS {quarantine} (
    namespace text, stream bytea, number bigint, data bytea NOT NULL,
    PRIMARY KEY (namespace, stream, number)
);
CREATE TABLE IF NOT EXISTS {documents} (
    namespace text, name bytea, version text NOT NULL, data bytea NOT NULL,
    PRIMARY KEY (namespace, name)
);
CREATE TABLE IF NOT EXISTS {layout} (version integer PRIMARY KEY);
INSERT INTO {layout} SELECT {version} WHERE NOT EXISTS (SELECT FROM {layout});
"""
_GRANT: Final = """\
GRANT SELECT ON {layout} TO {role};
GRANT SELECT, INSERT, UPDATE, DELETE ON {keys}, {records}, {quarantine}, {documents} TO {role};
GRANT SELECT, UPDATE ON SEQUENCE {numbers} TO {role};
"""


def is_identifier(name: str) -> bool:
    """Return True if PostgreSQL stores ``name`` without truncating it."""
    return name.isprintable() and 0 < len(name.encode()) < 64


def qualify_names(schema: str | None) -> dict[str, str]:
    """Return the SQL names of the tables and the sequence, by their placeholders in statements."""
    prefix = "" if schema is None else f"{_quote(schema)}."
    return {name: f"{prefix}cronstable_{name}" for name in (*TABLES, "numbers")}


def render_tables(schema: str | None, *, create_schema: bool) -> str:
    """Return the SQL that creates all missing tables."""
    first = f"CREATE SCHEMA IF NOT EXISTS {_quote(schema)};\n" if schema and create_schema else ""
    return first + _CREATE.format(**qualify_names(schema), version=VERSION)


def render_grants(schema: str | None, role: str) -> str:
    """Return the SQL that lets ``role`` use the tables."""
    first = f"GRANT USAGE ON SCHEMA {_quote(schema)} TO {_quote(role)};\n" if schema else ""
    return first + _GRANT.format(**qualify_names(schema), role=_quote(role))


def render_revoke(schema: str | None, roles: Sequence[str]) -> str:
    """Return the SQL that takes all rights on the tables and the sequence from ``roles``."""
    return f"REVOKE ALL ON {', '.join(qualify_names(schema).values())} FROM {', '.join(map(_quote, roles))};\n"


def _quote(identifier: str) -> str:
    return '"' + identifier.replace('"', '""') + '"'
