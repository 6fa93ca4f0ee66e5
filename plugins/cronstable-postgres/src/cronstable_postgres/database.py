"""Runs the statements of one namespace on a few reused connections.

psycopg_pool does not fit here. It connects in the background, so a caller sees a timeout instead of the reason.
"""

from typing import Final

import anyio
import psycopg
from psycopg.rows import TupleRow

from cronstable.api import Seconds, StoreFull, StoreUnavailable
from cronstable_postgres.connection import Connection, connect, describe_error, is_unverified_by_default
from cronstable_postgres.layout import qualify_names
from cronstable_postgres.settings import Settings
lazy from cronstable.api import Host

MAX_CONNECTIONS: Final = 4
PROBE_AFTER: Final[Seconds] = 1.0
"""With several hosts, a connection that was idle for this long is tested first. Its server may have gone silent."""
PROBE_SINGLE_AFTER: Final[Seconds] = 30.0
"""The same with one host. The server may have ended the session during an outage of the network."""

_SIZE_REMEDIES: Final = {
    psycopg.errors.DiskFull: "free disk space on the PostgreSQL server, or VACUUM the cronstable_* tables",
    psycopg.errors.ProgramLimitExceeded: "the write exceeds a limit of PostgreSQL",
    psycopg.errors.ConfigurationLimitExceeded: "raise that limit of the PostgreSQL server",
}


class Database:
    """Connects on demand and raises only ``StoreUnavailable``. A statement is never sent twice.

    Statements name tables as ``{records}`` and values as ``%(name)s``. ``%(namespace)s`` is always available.
    """

    def __init__(self, settings: Settings, host: Host) -> None:
        self.settings = settings
        self._host = host
        self._names = {key: name.replace("%", "%%") for key, name in qualify_names(settings.schema).items()}
        self._slots = anyio.Semaphore(MAX_CONNECTIONS)
        self._idle: list[tuple[Connection, float]] = []  # with the time of the last use
        self._generation = 0
        self._warned = False
        self.connections_made = 0

    async def read(self, statement: str, **values: object) -> list[TupleRow]:
        """Run a query and return its rows."""
        return await self._run(statement, values, writes=False)

    async def write(self, statement: str, **values: object) -> list[TupleRow]:
        """Run and commit a statement, and return its rows."""
        return await self._run(statement, values, writes=True)

    async def aclose(self) -> None:
        """Close idle connections without waiting, and busy ones when their call ends. A later call reconnects."""
        self._generation += 1
        while self._idle:
            await self._idle.pop()[0].driver.close()

    async def _run(self, statement: str, values: dict[str, object], *, writes: bool) -> list[TupleRow]:
        async with self._slots:
            generation, connection = self._generation, None
            try:
                connection = await self._take_connection()
                values["namespace"] = self.settings.namespace
                return await connection.run(statement.format_map(self._names), values)
            except BaseException as error:
                if connection is not None:
                    # The other connections probably lead to the same dead or demoted server.
                    await self.aclose()
                if writes and (refusal := _describe_lack_of_room(error)):
                    raise StoreFull(refusal) from None
                if isinstance(error, psycopg.Error | OSError | UnicodeError):
                    raise StoreUnavailable(describe_error(error), ambiguous=writes and connection is not None) from None
                raise
            finally:
                if connection is not None and generation == self._generation:
                    self._idle.append((connection, self._host.clock.now().boot))
                elif connection is not None:
                    await connection.driver.close()

    async def _take_connection(self) -> Connection:
        while self._idle:
            connection, used_at = self._idle.pop()
            is_usable = False
            try:
                is_usable = not connection.is_stale() and await self._check(connection, used_at)
            finally:
                if not is_usable:
                    await connection.driver.close()
            if is_usable:
                return connection
        connection = await connect(self.settings, self._host)
        self.connections_made += 1
        if not self._warned and is_unverified_by_default(connection, self.settings):
            self._warned = True
            self._host.log.warning(
                "postgres: the server %s is not verified, so the password and data can be intercepted: "
                "add `tls: {ca: FILE}`, or accept this with sslmode=prefer in url or PGSSLMODE=prefer",
                connection.driver.info.host,
            )
        return connection

    async def _check(self, connection: Connection, used_at: float) -> bool:
        """Return False, and close the other connections too, if an idle connection's server has gone silent."""
        trusted_for = PROBE_AFTER if connection.has_alternatives else PROBE_SINGLE_AFTER
        if self._host.clock.now().boot - used_at < trusted_for or await connection.answers():
            return True
        await self.aclose()
        return False


def _describe_lack_of_room(error: BaseException) -> str | None:
    """Return the cause and the remedy if the server rolled a statement back for its size or for lack of space."""
    for kind, remedy in _SIZE_REMEDIES.items():
        # A full WAL disk causes a PANIC with the same code. It leaves the outcome of the commit unknown.
        if isinstance(error, kind) and error.diag.severity_nonlocalized == "ERROR":
            return f"{describe_error(error)}; {remedy}"
    return None
