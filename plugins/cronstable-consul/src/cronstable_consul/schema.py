"""The schema of ``cluster.consul``."""

from typing import Final

from cronstable.api import JsonSchema, build_secret_schema, build_tls_schema

DEFAULT_ELECTION: Final = "cronstable/leader"
DEFAULT_TTL: Final = 15

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/2.0/cluster.consul.json",
    "title": "cluster.consul",
    "description": "Election through Consul's key-value store.",
    "type": "object",
    "additionalProperties": False,
    "required": ["url"],
    "properties": {
        "url": {"description": "A Consul agent, as http://HOST:PORT or https://HOST:PORT.", "type": "string"},
        "electionName": {
            "description": "The key prefix. Nodes with the same datacenter and prefix elect one leader.",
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
        "datacenter": {
            "description": "The datacenter that stores the keys; the default is the agent's own.",
            "type": ["string", "null"],
            "minLength": 1,
            "default": None,
        },
        "token": build_secret_schema("An ACL token with write access to the key prefix."),
        "tls": build_tls_schema("Certificates for an https:// URL; the default trusts the system's and public CAs."),
    },
    "examples": [
        {"url": "http://127.0.0.1:8500"},
        {
            "url": "https://consul.internal:8501",
            "electionName": "cronstable/billing",
            "ttl": 15,
            "datacenter": "dc1",
            "token": {"fromEnvVar": "CONSUL_HTTP_TOKEN"},
            "tls": {"ca": "/etc/consul.d/ca.pem"},
        },
    ],
}
