"""The hook of the ``consul`` election backend. Its store is imported only when it is configured."""

from collections.abc import Iterable

from cronstable.api import Capability, ElectionBackend, hookimpl
from cronstable_consul.schema import SCHEMA
from cronstable_consul.settings import parse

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
    """Register the ``consul`` election backend."""
    yield ElectionBackend(
        name="consul", factory="cronstable_consul.store:make", schema=SCHEMA, capabilities=CAPABILITIES, parse=parse
    )
