"""The schema of ``notify.events``, which selects the cluster events to report."""

from __future__ import annotations

from collections.abc import Iterable

from cronstable.api import ConfigFragment, hookimpl


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide ``notify.events``. Each reporter adds its own key under ``notify.report``."""
    yield ConfigFragment(
        id="https://cronstable.dev/schema/notify",
        schemas={
            "notify.events": {
                "type": "array",
                "items": {"type": "string", "enum": ["leader_change", "quorum_loss"]},
                "default": ["leader_change", "quorum_loss"],
                "description": "The cluster events to report.",
                "examples": [["leader_change", "quorum_loss"]],
            },
        },
    )
