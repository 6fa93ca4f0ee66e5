"""The keys ``after``, ``pool`` and ``pools``. Their rule is imported only when one of them is configured."""

from collections.abc import Iterable
from typing import Final

from cronstable.api import ConfigFragment, JsonSchema, RuleProvider, hookimpl

AFTER_KEY: Final = "jobs[].after"
POOL_KEY: Final = "jobs[].pool"
POOLS_KEY: Final = "pools"

MAX_PARENTS: Final = 100
MAX_POOLS: Final = 1000
MAX_LIMIT: Final = 1_000_000
MAX_WAIT_SECONDS: Final = 366 * 86_400

_ID: Final = "https://cronstable.dev/schema/2.2/flow{}.json"

_PARENT: Final[JsonSchema] = {
    "type": ["string", "object"],
    "additionalProperties": False,
    "required": ["job"],
    "properties": {
        "job": {"type": "string", "description": "The name of the parent.", "examples": ["export"]},
        "when": {
            "type": "string",
            "enum": ["success", "failure", "always"],
            "default": "success",
            "description": "How the parent must end. `failure` includes an interrupted run.",
        },
    },
}
AFTER: Final[JsonSchema] = {
    **_PARENT,
    "$id": _ID.format(".after"),
    "description": "The jobs that must end first. Without `schedule`, the job takes their scheduled times.",
    "type": ["string", "object", "array", "null"],
    "items": _PARENT,
    "maxItems": MAX_PARENTS,
    "examples": [["orders", "users"], "orders", [{"job": "report", "when": "always"}]],
}
POOL: Final[JsonSchema] = {
    "$id": _ID.format(".pool"),
    "description": "The pool that limits the job's runs. `null` drops the pool of `defaults`.",
    "type": ["string", "null"],
    "examples": ["database"],
}
POOLS: Final[JsonSchema] = {
    "$id": _ID.format(".pools"),
    "description": "Limits on active runs, by name. The jobs of all files can use them.",
    "type": "object",
    "maxProperties": MAX_POOLS,
    "additionalProperties": {
        "type": "object",
        "additionalProperties": False,
        "required": ["limit"],
        "properties": {
            "limit": {
                "type": "integer",
                "minimum": 1,
                "maximum": MAX_LIMIT,
                "description": "The most runs that are active at once. The others wait, oldest first.",
                "examples": [2],
            },
            "maxWaitSeconds": {
                "type": ["number", "null"],
                "format": "seconds",
                "exclusiveMinimum": 0,
                "maximum": MAX_WAIT_SECONDS,
                "description": "A run that waits longer for room is missed. The time begins anew after a pause. "
                "Without this key, there is no limit.",
                "examples": [1800],
            },
        },
    },
    "examples": [{"database": {"limit": 2, "maxWaitSeconds": 1800}}],
}


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Declare the keys."""
    schemas = {AFTER_KEY: AFTER, POOL_KEY: POOL, POOLS_KEY: POOLS}
    yield ConfigFragment(id=_ID.format(""), schemas=schemas, not_in_defaults=frozenset({AFTER_KEY}))


@hookimpl
def cronstable_admission_rules() -> Iterable[RuleProvider]:
    """Register the rule."""
    keys = frozenset({AFTER_KEY, POOL_KEY, POOLS_KEY})
    yield RuleProvider(name="flow", factory="cronstable_flow.build:build_rule", keys=keys, schedule_key=AFTER_KEY)
