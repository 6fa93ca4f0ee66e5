"""The hooks of the ``redis`` election backend and state store. redis-py is imported only when it is needed."""

from collections.abc import Iterable, Mapping

from cronstable.api import (
    Capability,
    ElectionBackend,
    InvalidSettings,
    Json,
    Problem,
    Severity,
    StateStoreBackend,
    hookimpl,
)
from cronstable_redis.schema import SCHEMA, STATE_SCHEMA
from cronstable_redis.settings import describe_weak_tls, parse, parse_state

CAPABILITIES = frozenset(
    {
        Capability.LEASE,
        Capability.FENCED,
        Capability.OCCURRENCE_CLAIMS,
        Capability.LARGE_CLAIM_LOG,
        Capability.REBOOT_MARKS,
    }
)


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``redis`` election backend."""
    yield ElectionBackend(
        name="redis", factory="cronstable_redis.store:make", schema=SCHEMA, capabilities=CAPABILITIES, parse=parse
    )


@hookimpl
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Register the ``redis`` state store."""
    yield StateStoreBackend(
        name="redis", factory="cronstable_redis.state:RedisStateStore", schema=STATE_SCHEMA, parse=parse_state
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Warn if the verification of the server is turned off."""
    for owner, parse_section in (("cluster", parse), ("state", parse_state)):
        parent = config.get(owner)
        section = parent.get("redis") if isinstance(parent, dict) and parent.get("backend") == "redis" else None
        if not isinstance(section, dict):
            continue
        try:
            warning = describe_weak_tls(parse_section(section))
        except InvalidSettings, TypeError, ValueError, AttributeError:
            continue  # The loader reports the problems. ``state.redis`` may also have the schema of another plugin.
        if warning:
            tls = section.get("tls")
            path = ("tls", "verify") if isinstance(tls, dict) and tls.get("verify") is False else ("url",)
            hint = "if you can get the server's CA, set tls.ca and tls.serverName instead"
            yield Problem((owner, "redis", *path), warning, Severity.ADVISORY, hint=hint)
