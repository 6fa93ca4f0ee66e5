"""The schemas of ``cluster.redis`` and ``state.redis``."""

from typing import Final

from cronstable.api import JsonSchema, build_secret_schema, build_tls_schema

DEFAULT_ELECTION: Final = "cronstable/leader"
DEFAULT_NAMESPACE: Final = "cronstable"
DEFAULT_TTL: Final = 15

_TLS: Final = build_tls_schema("Certificates for a rediss:// URL; the default trusts the system's CAs.")
_TLS_KEYS: Final[JsonSchema] = {
    "serverName": {
        "description": "The name to verify in every server's certificate; the default is the host in url.",
        "type": ["string", "null"],
    },
    "verify": {
        "description": "false accepts any certificate, with a warning. The default verifies unless url says otherwise.",
        "type": ["boolean", "null"],
    },
}

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/2.0/cluster.redis.json",
    "title": "cluster.redis",
    "description": "Election through one hash in Redis or Valkey.",
    "type": "object",
    "additionalProperties": False,
    "required": ["url"],
    "properties": {
        "url": {
            "description": "The primary or any member, as redis://HOST:PORT/DATABASE?OPTIONS; rediss:// uses TLS.",
            "type": "string",
        },
        "sentinel": {
            "description": "Finds the primary through the Sentinels that url lists, as redis://HOST:PORT,HOST:PORT.",
            "type": ["object", "null"],
            "additionalProperties": False,
            "required": ["name"],
            "default": None,
            "properties": {
                "name": {"description": "The primary's name in sentinel.conf.", "type": "string"},
                "username": {"description": "The Sentinels' ACL user.", "type": ["string", "null"], "minLength": 1},
                "password": build_secret_schema("The Sentinels' password, if they have one."),
            },
        },
        "electionName": {
            "description": "Nodes with the same database and name elect one leader.",
            "type": "string",
            "default": DEFAULT_ELECTION,
        },
        "ttl": {
            "description": "The lease duration, from 3 to 86400 seconds.",
            "type": "number",
            "format": "seconds",
            "minimum": 3,
            "maximum": 86400,
            "default": DEFAULT_TTL,
        },
        "username": {
            "description": "The ACL user; overrides the one in url and needs a password.",
            "type": ["string", "null"],
            "minLength": 1,
            "default": None,
        },
        "password": build_secret_schema("The password; overrides the one in url."),
        "tls": {**_TLS, "properties": {**_TLS["properties"], **_TLS_KEYS}},
    },
    "examples": [
        {"url": "redis://127.0.0.1:6379/0"},
        {
            "url": "rediss://redis.internal",
            "electionName": "billing",
            "ttl": 15,
            "username": "cronstable",
            "password": {"fromFile": "/run/secrets/redis-password"},
            "tls": {"ca": "/etc/redis/ca.pem", "serverName": "redis.example.com", "verify": True},
        },
        {
            "url": "redis://sentinel-1:26379,sentinel-2:26379,sentinel-3:26379/0",
            "sentinel": {"name": "mymaster", "username": "cronstable", "password": {"fromEnvVar": "SENTINEL_PASSWORD"}},
        },
    ],
}

_ELECTION_KEYS: Final = ("electionName", "ttl")

STATE_SCHEMA: Final[JsonSchema] = {
    **SCHEMA,
    "$id": "https://cronstable.dev/schema/2.0/state.redis.json",
    "title": "state.redis",
    "description": "State in Redis or Valkey.",
    "properties": {
        **{key: schema for key, schema in SCHEMA["properties"].items() if key not in _ELECTION_KEYS},
        "namespace": {
            "description": "Nodes with the same database and namespace share their state.",
            "type": "string",
            "default": DEFAULT_NAMESPACE,
        },
    },
    "examples": [
        {"url": "redis://127.0.0.1:6379/0", "namespace": "billing"},
        *({key: example[key] for key in example if key not in _ELECTION_KEYS} for example in SCHEMA["examples"]),
    ],
}
