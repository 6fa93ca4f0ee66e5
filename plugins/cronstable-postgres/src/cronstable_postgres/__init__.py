"""Hooks of the ``postgres`` election backend and state store. psycopg is imported only when it is needed."""

from collections.abc import Iterable

from cronstable.api import Capability, CliCommand, ElectionBackend, StateStoreBackend, hookimpl
from cronstable_postgres.schema import CLUSTER_SCHEMA, STATE_SCHEMA
from cronstable_postgres.settings import parse

CAPABILITIES = frozenset(
    {
        Capability.LEASE,
        Capability.FENCED,
        Capability.REBOOT_MARKS,
        Capability.OCCURRENCE_CLAIMS,
        Capability.LARGE_CLAIM_LOG,
    }
)


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``postgres`` election backend."""
    yield ElectionBackend(
        name="postgres",
        factory="cronstable_postgres.election:make",
        schema=CLUSTER_SCHEMA,
        capabilities=CAPABILITIES,
        parse=parse,
    )


@hookimpl
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Register the ``postgres`` state store."""
    yield StateStoreBackend(
        name="postgres", factory="cronstable_postgres.state:PostgresStateStore", schema=STATE_SCHEMA, parse=parse
    )


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable postgres``."""
    yield CliCommand(name="postgres", help="Set up a PostgreSQL database.", target="cronstable_postgres.cli:postgres")
