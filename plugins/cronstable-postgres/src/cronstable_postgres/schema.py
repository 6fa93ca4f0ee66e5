"""The JSON Schemas of ``cluster.postgres`` and ``state.postgres``."""

from typing import Final

from cronstable.api import JsonSchema, build_secret_schema, build_tls_schema

DEFAULT_NAMESPACE: Final = "default"
DEFAULT_TTL: Final = 15

_NAMESPACE: Final = {"type": "string", "maxLength": 100, "default": DEFAULT_NAMESPACE}
_CONNECTION: Final = {
    "url": {
        "type": "string",
        "writeOnly": True,
        "description": "Connection URL, postgresql://USER@HOST:PORT/DATABASE. The other keys override its parts.",
    },
    "service": {"type": "string", "description": "Name of an entry in ~/.pg_service.conf or $PGSERVICEFILE."},
    "host": {"type": "string", "description": "Host name, address or socket directory; separate several by commas."},
    "port": {"type": "integer", "minimum": 1, "maximum": 65535, "description": "Port of the server."},
    "database": {"type": "string", "description": "Name of the database, which must exist."},
    "username": {"type": "string", "description": "The role to connect as."},
    "password": build_secret_schema("The role's password; it is read for each new connection."),
    "tls": build_tls_schema("Requires TLS and verifies the server; without ca, the system's CAs are used."),
    "schema": {"type": "string", "description": "Schema of the tables; by default, the role's search_path decides."},
}


def _build_section(name: str, description: str, **keys: JsonSchema) -> JsonSchema:
    return {
        "$id": f"https://cronstable.dev/schema/2.0/{name}.json",
        "title": name,
        "description": description,
        "type": "object",
        "additionalProperties": False,
        "properties": {**_CONNECTION, **keys},
        "examples": [
            {"url": "postgresql://cronstable@db/app"},
            {"service": "app", "schema": "cron"},
            {
                "host": "db",
                "port": 5432,
                "database": "app",
                "username": "cronstable",
                "password": {"fromFile": "/run/secrets/postgres-password"},
                "tls": {"ca": "/etc/cronstable/ca.pem"},
            },
        ],
    }


CLUSTER_SCHEMA: Final = _build_section(
    "cluster.postgres",
    "Election through one row of a PostgreSQL table.",
    electionName={**_NAMESPACE, "description": "Nodes with the same name elect one leader."},
    ttl={
        "type": "number",
        "format": "seconds",
        "minimum": 3,
        "default": DEFAULT_TTL,
        "description": "The lease duration in seconds, at least 3.",
    },
)
STATE_SCHEMA: Final = _build_section(
    "state.postgres",
    "State in PostgreSQL tables.",
    namespace={**_NAMESPACE, "description": "Nodes with the same namespace share their state."},
)
