"""Hooks of the ``filesystem`` election backend and state store. Each is imported only when it is configured."""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

from cronstable.api import ConfigFragment, ElectionBackend, Json, Problem, Severity, StateStoreBackend, hookimpl
from cronstable_fs.settings import CAPABILITIES, parse
from cronstable_fs.state_settings import SCHEMAS, parse_state


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``filesystem`` election backend."""
    yield ElectionBackend(
        name="filesystem",
        factory="cronstable_fs.backend:make",
        schema=json.loads(Path(__file__).with_name("schema.json").read_bytes()),
        capabilities=CAPABILITIES,
        parse=parse,
    )


@hookimpl
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Register the ``filesystem`` state store."""
    yield StateStoreBackend(name="filesystem", factory="cronstable_fs.state:make", parse=parse_state)


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Register the state store's keys. They are directly under ``state`` because this is the default store."""
    yield ConfigFragment(id="https://cronstable.dev/schema/state-filesystem", schemas=SCHEMAS)


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report a path that begins with ``~``, which would create a directory of that name."""
    cluster = config.get("cluster")
    election = cluster.get("filesystem") if isinstance(cluster, Mapping) else None
    for prefix, section in ((("state",), config.get("state")), (("cluster", "filesystem"), election)):
        if isinstance(section, Mapping) and str(section.get("path")).startswith("~"):
            hint = "write the whole path, or `${HOME}` for the daemon's home"
            yield Problem((*prefix, "path"), "`~` is not expanded", Severity.ADVISORY, hint=hint)
