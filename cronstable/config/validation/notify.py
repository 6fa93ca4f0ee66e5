"""Reads ``notify.minNodes`` and ``notify.minDuration``, and checks that ``minNodes`` can cause a message."""

from collections.abc import Collection, Iterator, Mapping

from cronstable.config.fault_reporters import get_reporters, selects_event
from cronstable.config.model import ClusterConfig
from cronstable.config.validation.peers import has_peers
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Json


def read_min_nodes(notify: Mapping[str, Json]) -> int:
    """Return ``minNodes``, or 0."""
    return int(_read_number(notify, "minNodes"))


def read_min_duration(notify: Mapping[str, Json]) -> float:
    """Return the seconds of ``minDuration``, or 0."""
    return _read_number(notify, "minDuration")


def _read_number(notify: Mapping[str, Json], key: str) -> float:
    """Return the number, or 0 if the key is absent."""
    value = notify.get(key)
    return value if isinstance(value, int | float) else 0


def check_min_nodes(
    notify: Mapping[str, Json], cluster: ClusterConfig | None, sections: Collection[str]
) -> Iterator[Problem]:
    """Yield an advisory if the key, its event or a way to count the nodes is missing."""
    events, minimum = notify.get("events"), read_min_nodes(notify)
    is_written = isinstance(events, list) and "node_count_low" in events
    can_count = cluster is not None and ("state" in sections or has_peers(cluster) or bool(cluster.service_sections))
    if is_written and not minimum:
        yield _advise("events", "`node_count_low` never happens without `minNodes`", "add `minNodes` beside `events`")
    elif minimum and not can_count:
        yield _advise("minNodes", "this node cannot count the others", "it needs `cluster` and a shared `state`")
    elif minimum and not selects_event(notify, "node_count_low"):
        hint = "add `node_count_low` and `node_count_recovery` to `events`"
        yield _advise("minNodes", "no message is sent if fewer nodes are up", hint)
    elif minimum and events is None and not get_reporters(notify):
        yield _advise("minNodes", "no message is sent if fewer nodes are up", "add `report`")


def _advise(key: str, message: str, hint: str) -> Problem:
    return Problem(("notify", key), message, Severity.ADVISORY, hint=hint)
