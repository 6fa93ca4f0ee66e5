"""The schema of the ``cluster`` keys that all election backends share."""

from collections.abc import Iterable

from cronstable.api import ConfigFragment, hookimpl


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the shared keys. Each backend adds its own section."""
    yield ConfigFragment(
        id="https://cronstable.dev/schema/cluster",
        schemas={
            "cluster.backend": {
                "type": "string",
                "default": "gossip",
                "description": "The election backend. Plugins provide the backends.",
                "examples": ["gossip", "filesystem"],
            },
            "cluster.nodeName": {
                "type": "string",
                "description": "The name of this node, unique in the cluster. Defaults to the host name.",
                "examples": ["cron-a"],
            },
            "cluster.connectTimeout": {
                "type": "number",
                "format": "seconds",
                "exclusiveMinimum": 0,
                "default": 10,
                "description": "Timeout in seconds for one request to a peer or store.",
                "examples": [10],
            },
            "cluster.electLeader": {
                "type": "boolean",
                "default": False,
                "description": "Elect a leader. If false, nodes only compare job sets. A lease backend always elects.",
            },
            # A default would be filled into the section, which a backend may parse strictly.
            "cluster.neverLead": {
                "type": "boolean",
                "description": "This node never leads, and runs only its `EveryNode` jobs. It needs a lease backend. "
                "The default is false.",
                "examples": [True],
            },
            "cluster.distribution": {
                "type": "string",
                "enum": ["single-leader", "spread"],
                "default": "single-leader",
                "description": "Run all Leader jobs on one node, or spread them over the nodes.",
            },
            "cluster.catchUp": {
                "type": "object",
                "description": "How a new leader handles occurrences that no node started.",
                "properties": {
                    "window": {
                        "type": ["number", "string"],
                        "format": "seconds",
                        "pattern": "^auto$",
                        "exclusiveMinimum": 0,
                        "description": "Maximum delay in seconds. `auto` is three worst-case handovers and at least "
                        "60, which is 108 with the default ttl, or 99 on Kubernetes.",
                    },
                    "mode": {
                        "type": "string",
                        "enum": ["all", "last", "none"],
                        "default": "all",
                        "description": "Start all missed occurrences, the last one of each job, or none.",
                    },
                    "limit": {
                        "type": "integer",
                        "minimum": 1,
                        "default": 100,
                        "description": "Maximum number of late starts at a time. The rest start afterwards.",
                    },
                },
                "additionalProperties": False,
                "examples": [{"window": "auto", "mode": "all"}],
            },
        },
    )
