"""The job keys ``monitorResources`` and ``memoryLimit``, which measure and limit what runs use.

Start at ``observer.py`` for the first, and at ``memory_limit.py`` for the second.
"""

import re
from collections.abc import Iterable
from typing import Final

from cronstable.api import ConfigFragment, JsonSchema, ObserverProvider, Problem, hookimpl
from cronstable.builtin.sections import flag, integer, seconds

SCHEMA: Final[JsonSchema] = {
    "type": ["boolean", "object"],
    "description": "Sample the processor and memory use of runs.",
    "properties": {
        "enabled": flag("Turn sampling on or off.", True),
        "interval": seconds("Seconds between samples.", 5, minimum=0.1, default=1),
        "history": integer("Number of samples to keep.", 600, minimum=0, maximum=2000, default=120),
    },
    "additionalProperties": False,
    "default": False,
    "examples": [True, {"interval": 5}],
}
SIZE_PATTERN: Final = r"(?P<number>[0-9]{1,15}(?:\.[0-9]{1,6})?) ?(?P<unit>[KkMmGgTt][Ii]?[Bb]?|B)"
_LIMIT_SCHEMA: Final[JsonSchema] = {
    "type": ["string", "null"],
    "description": "End a command whose processes together use more memory, such as 512MiB or 2GiB.",
    "examples": ["2GiB"],
}


def _check_limit(value: object) -> Iterable[Problem]:
    match = re.fullmatch(SIZE_PATTERN, str(value))
    if value is not None and (match is None or not float(match["number"])):
        yield Problem((), "is not a size above zero with a unit", hint="write a size such as 512MiB or 2GiB")


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the job keys."""
    schemas = {"jobs[].monitorResources": SCHEMA, "jobs[].memoryLimit": _LIMIT_SCHEMA}
    yield ConfigFragment(id="https://cronstable.dev/schema/resources", schemas=schemas)


@hookimpl
def cronstable_run_observers() -> Iterable[ObserverProvider]:
    """Provide the observer."""
    yield ObserverProvider(name="resources", factory="cronstable_daemon.builtin.resources.observer:observe")
    factory = "cronstable_daemon.builtin.resources.memory_limit:observe"
    yield ObserverProvider(name="memory-limit", factory=factory, key="memoryLimit", check=_check_limit)
