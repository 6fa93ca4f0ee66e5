"""What the node's list of troubles shares with ``cronstable status``."""

from datetime import datetime
from typing import Final

from cronstable_daemon.http_api.summary import NodeCountsJson

NODES: Final = "nodes"
LEADER: Final = "leader"
"""The reasons of the two troubles that ``status`` prints in place of its usual lines."""


def format_nodes(nodes: NodeCountsJson) -> str:
    """Count the nodes, and name those that are silent, stopped, drained or unknown."""
    unknown = nodes.get("unknown", ())
    noun = "node" if nodes["total"] == 1 else "nodes"
    parts = [f"{nodes['up']} of {nodes['total']} {noun} {'known to be up' if unknown else 'up'}"]
    for row in nodes["silent"]:
        text = f"{row['node']} silent"
        if since := row["since"]:
            text += f" since {datetime.fromisoformat(since):%Y-%m-%dT%H:%M}:00Z"
        parts.append(text)
    parts += [f"{name} stopped" for name in nodes.get("stopped", ())]
    parts += [f"{name} drained" for name in nodes["drained"]]
    parts += [f"{name} unknown" for name in unknown]
    return "; ".join(parts)
