"""The schema of the ``state`` keys that all stores share, and the descriptor of the ``memory`` store."""

from collections.abc import Iterable, Mapping

from cronstable.api import ConfigFragment, Json, Problem, Severity, StateStoreBackend, hookimpl


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the shared keys. Each store adds its own."""
    yield ConfigFragment(
        id="https://cronstable.dev/schema/state",
        schemas={
            "state.backend": {
                "type": "string",
                "default": "filesystem",
                "description": "The state store. Plugins provide the stores.",
                "examples": ["filesystem", "etcd"],
            },
            "state.maxRunsPerJob": {
                "type": "integer",
                "default": 1000,
                "description": "Number of finished runs to keep per job. 0 or less means no limit.",
                "examples": [1000],
            },
            "state.onStoreUnavailable": {
                "type": "string",
                "enum": ["degrade", "fail-closed"],
                "description": (
                    "What to do while the store is unavailable. Without this key, a run is missed only if the daemon "
                    "cannot check the job's lock, or whether the job is held, in a shared store."
                ),
            },
            "state.gcGraceSeconds": {
                "type": "integer",
                "format": "seconds",
                "default": 604800,
                "description": "How long to keep the records of a removed job or node. 0 or less means forever.",
                "examples": [604800],
            },
            "state.maxOpsPerSecond": {
                "type": "number",
                "minimum": 0,
                "default": 0,
                "description": "Rate limit for store operations, not counting leases. 0 means no limit.",
                "examples": [0],
            },
            "state.slotTtlSeconds": {
                "type": "number",
                "format": "seconds",
                "minimum": 5,
                "default": 30,
                "description": "How long a `concurrencyScope: cluster` slot stays taken after its holder dies.",
                "examples": [30],
            },
            # A default would be filled into the section, which a store may parse strictly.
            "state.catchUpWindow": {
                "type": "number",
                "format": "seconds",
                "minimum": 0,
                "description": "How late an occurrence may start after an orderly restart or a freeze. The default is "
                "`10m`, and 0 turns this off. With an election, it applies only to jobs with `onNodes`.",
                "examples": [600],
            },
        },
    )


@hookimpl
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Provide the ``memory`` store."""
    yield StateStoreBackend(name="memory", factory="cronstable.builtin.memory_state:make")


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report ``state`` values that pass the schema but could lose records."""
    state = config.get("state")
    if not isinstance(state, Mapping):
        return
    grace = state.get("gcGraceSeconds")
    if isinstance(grace, int) and 0 < grace < 86400:
        # A short grace period would delete the records of a job that is absent only during a deployment.
        yield Problem(
            ("state", "gcGraceSeconds"),
            f"{grace} seconds is less than a day",
            allowed=("0 or less (never collect)", "86400 or more"),
        )
    if state.get("maxRunsPerJob") == 1:
        yield Problem(
            ("state", "maxRunsPerJob"),
            "1 is raised to 2: runs can be recorded out of order, so keeping only one could lose the latest",
            severity=Severity.ADVISORY,
        )
