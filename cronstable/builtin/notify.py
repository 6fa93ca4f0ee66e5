"""The schema of the section ``notify``, which selects the events of nodes to report."""

from collections.abc import Iterable
from typing import Final

from cronstable.api import ConfigFragment, hookimpl
from cronstable.builtin.sections import seconds

EVENTS: Final = (
    "leader_change",
    "quorum_loss",
    "quorum_recovery",
    "state_store_failure",
    "state_store_recovery",
    "node_silence",
    "node_recovery",
    "job_set_difference",
    "job_set_recovery",
    "node_count_low",
    "node_count_recovery",
    "reload_failure",
    "reload_recovery",
    "store_rollback",
)


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide its own keys. Each reporter adds its own key under ``notify.report``."""
    yield ConfigFragment(
        id="https://cronstable.dev/schema/notify",
        schemas={
            "notify.events": {
                "type": "array",
                "items": {"type": "string", "enum": [*EVENTS]},
                "description": "The events of nodes to report. Without this key, all are reported.",
                "examples": [["quorum_loss", "quorum_recovery", "state_store_failure", "node_silence"]],
            },
            "notify.minDuration": seconds(
                "How long a problem must last before it is reported. A shorter one sends neither message.",
                300,
                minimum=0,
            ),
            "notify.minNodes": {
                "type": "integer",
                "minimum": 1,
                "description": "If fewer nodes are up, `status` and the event `node_count_low` report it.",
                "examples": [3],
            },
        },
    )
