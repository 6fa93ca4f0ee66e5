"""Opens a connection, checks the server and its tables, and runs single statements."""

import os
import select
import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Final

import anyio
import psycopg
from psycopg import AsyncClientCursor, AsyncConnection, pq, waiting
from psycopg.abc import ConnDict, PQGen
from psycopg.conninfo import conninfo_attempts_async, conninfo_to_dict, make_conninfo
from psycopg.rows import TupleRow

from cronstable.api import (
    InvalidSettings,
    Seconds,
    StoreUnavailable,
    TlsFiles,
    describe_cas,
    export_system_cas,
    load_key_pair,
)
from cronstable_postgres.settings import Settings
from cronstable_postgres.tables import SETUP_HINT, ensure_tables
lazy from cronstable.api import Host

FILE_TIMEOUT: Final[Seconds] = 5.0
HEAD_START: Final[Seconds] = 0.2
"""How long one of several hosts has before the next is tried too."""
PROBE_TIMEOUT: Final[Seconds] = 1.0

_INSPECT_SERVER: Final = """
SELECT pg_backend_pid(), pg_is_in_recovery(), current_setting('transaction_read_only')::boolean,
    current_setting('synchronous_commit') IN ('off', 'local')
"""

_KEEPALIVE: Final = {"keepalives_idle": "30", "keepalives_interval": "10", "keepalives_count": "3"}
"""The system's default is two hours, and some firewalls forget a connection after two minutes."""

# A server with unacknowledged data, such as a notification, sends no probes. tcp_user_timeout covers that case.
# It also overrides tcp_keepalives_count, so it is left alone if an administrator has chosen a count.
_END_DEAD_SESSION: Final = """
WITH unset AS (SELECT name FROM pg_settings WHERE source = 'default')
SELECT set_config(name, value, false) FROM unset JOIN (VALUES
    ('tcp_keepalives_idle', '30'), ('tcp_keepalives_interval', '10'), ('tcp_keepalives_count', '3'),
    ('tcp_user_timeout', '60000')
) AS wanted (name, value) USING (name)
WHERE name <> 'tcp_user_timeout' OR 'tcp_keepalives_count' IN (SELECT name FROM unset)
"""


class _Driver(AsyncConnection[TupleRow]):
    async def wait[T](self, gen: PQGen[T], interval: float = 60.0, *args: Any, **kwargs: Any) -> T:
        """Wait like psycopg, but send no cancel request when the task is cancelled.

        That request can hang on a silent server. It also ends a commit's wait for the synchronous standby, which
        makes a claim visible before it is replicated.
        """
        return await waiting.wait_async(gen, self.pgconn.socket, interval, *args, **kwargs)


class Connection:
    """A connection in autocommit mode. Behind a pooler, ``preamble`` repeats the settings in each transaction."""

    def __init__(self, driver: AsyncConnection[TupleRow], preamble: str = "") -> None:
        self.driver = driver
        self._preamble = preamble
        self.has_alternatives = False
        """Whether the settings name other hosts, to which the primary may move."""

    @property
    def is_direct(self) -> bool:
        """Whether the connection has a server session of its own."""
        return not self._preamble

    def is_stale(self) -> bool:
        """Return True if the server has written to this idle connection, as it does when it hangs up."""
        poll = select.poll()
        poll.register(self.driver.fileno(), select.POLLIN)
        return bool(poll.poll(0))

    async def answers(self) -> bool:
        """Return True if the server answers an empty query within ``PROBE_TIMEOUT``."""
        with anyio.move_on_after(PROBE_TIMEOUT), suppress(psycopg.Error, OSError):
            await self.driver.execute("")
            return True
        return False

    async def run(self, statement: str, values: Mapping[str, object] | None = None) -> list[TupleRow]:
        """Run one transaction and return its rows. It is one request, so a frozen node holds no lock."""
        # A request with several statements needs client-side binding.
        cursor = self.driver.cursor() if self.is_direct else AsyncClientCursor(self.driver)
        await cursor.execute(self._preamble + statement, values)
        while cursor.nextset():
            pass
        return [] if cursor.description is None else await cursor.fetchall()


async def connect(settings: Settings, host: Host) -> Connection:
    """Connect to a writable server, and create the tables if the database is new."""
    attempts = await conninfo_attempts_async(conninfo_to_dict(await _build_conninfo(settings, host)))
    try:
        connection = await (_open(attempts[0]) if len(attempts) == 1 else _open_first(attempts))
    except (psycopg.Error, StoreUnavailable) as error:
        # libpq gives a failed connection no code, so only its text tells the cause.
        if "does not match host name" in str(error):
            raise StoreUnavailable(f"{describe_error(error)}; connect by a name that the certificate has") from None
        if "certificate verify failed" not in str(error):
            raise
        cas = await host.threads.run(lambda: describe_cas(_choose_ca(settings)), timeout=FILE_TIMEOUT, lane="tls")
        remedy = "give the server's CA or its self-signed certificate as tls.ca"
        raise StoreUnavailable(f"{describe_error(error)}; {cas}; {remedy}") from None
    connection.has_alternatives = len(attempts) > 1
    try:
        await ensure_tables(connection.run, settings, host)
    except BaseException:
        await connection.driver.close()
        raise
    return connection


async def _open(options: ConnDict) -> Connection:
    driver = await _Driver.connect(make_conninfo("", **options), autocommit=True, prepare_threshold=None)
    try:
        return await _prepare(driver)
    except BaseException:
        await driver.close()
        raise


async def _open_first(attempts: Sequence[ConnDict]) -> Connection:
    """Return the first writable server that answers. The tries overlap, so a silent host costs only ``HEAD_START``."""
    opened: list[Connection] = []
    errors: dict[int, str] = {}

    async def try_one(index: int, failed: anyio.Event) -> None:
        options = attempts[index]
        try:
            opened.append(await _open(options))
            tasks.cancel_scope.cancel()
        except (psycopg.Error, StoreUnavailable) as error:
            place = f"{options.get('host') or options.get('hostaddr')}:{options.get('port') or 5432}"
            errors[index] = f"{place}: {describe_error(error)}"
            failed.set()

    try:
        async with anyio.create_task_group() as tasks:
            for index in range(len(attempts)):
                tasks.start_soon(try_one, index, failed := anyio.Event())
                with anyio.move_on_after(HEAD_START):
                    await failed.wait()
        if opened:
            return opened.pop(0)
    finally:
        for spare in opened:
            await spare.driver.close()
    raise StoreUnavailable("; ".join(dict.fromkeys(errors[index] for index in sorted(errors))))


def describe_error(error: Exception) -> str:
    """Return an error as one line, without the statement and its values."""
    primary = error.diag.message_primary if isinstance(error, psycopg.Error) else None
    lines = (" ".join(line.split()) for line in (primary or str(error)).splitlines())
    text = "; ".join(filter(None, lines))  # libpq puts its hint on a further line, with no full stop before it.
    needs_setup = isinstance(error, psycopg.errors.InsufficientPrivilege | psycopg.errors.UndefinedTable)
    return f"{text}; {SETUP_HINT}" if needs_setup else text


def is_unverified_by_default(connection: Connection, settings: Settings) -> bool:
    """Return True if a connection to another machine uses libpq's default ``sslmode``, which verifies nothing."""
    info = connection.driver.info
    mode = _get_option(connection.driver, b"sslmode")
    if mode != b"prefer" or "sslmode" in conninfo_to_dict(settings.url) or "PGSSLMODE" in os.environ:
        return False
    try:
        return not ip_address(info.host).is_loopback
    except ValueError:
        return info.host != "localhost" and not info.host.startswith(("/", "@"))


def _get_option(driver: AsyncConnection[TupleRow], name: bytes) -> bytes | None:
    return next(option.val for option in driver.pgconn.info if option.keyword == name)


async def _build_conninfo(settings: Settings, host: Host) -> str:
    try:
        options = {**conninfo_to_dict(settings.url), **settings.parameters, "client_encoding": "UTF8"}
    except psycopg.Error, UnicodeError:
        # libpq's message can quote the password.
        raise StoreUnavailable("libpq rejects the url; check the names and encoding of its parameters") from None
    options.setdefault("fallback_application_name", "cronstable")
    if settings.password is not None:
        try:
            options["password"] = await settings.password.reveal(host)
        except InvalidSettings as error:
            raise StoreUnavailable(f"password: {error}") from None
    if (tls := settings.tls) is not None:
        # libpq takes only one file, and the OpenSSL inside psycopg's wheel may not know where the system's CAs are.
        ca = _choose_ca(settings) or await host.threads.run(export_system_cas, timeout=FILE_TIMEOUT, lane="tls")
        options.update(sslmode="verify-full", sslrootcert=ca)
        if tls.cert is not None:
            options.update(sslcert=tls.cert, sslkey=tls.key)
    effective = _complete(make_conninfo("", **options))
    options.update({key: value for key, value in _KEEPALIVE.items() if not effective.get(key)})
    # psycopg splits the list of hosts, and does not read the service file.
    if any("," in effective.get(key, "") for key in ("host", "hostaddr")):
        options.update({key: effective[key] for key in ("host", "hostaddr", "port") if effective.get(key)})
    if effective.get("sslpassword") == "":
        await _refuse_encrypted_key(tls or TlsFiles(), host)
        # libpq also finds keys by itself. With a wrong passphrase, it reports an encrypted one instead of prompting.
        options["sslpassword"] = "none"
    return make_conninfo("", **options)


def _choose_ca(settings: Settings) -> str | None:
    """Return the file of CAs that verifies the server, or None for the system's CAs."""
    conninfo = make_conninfo(settings.url, **settings.parameters)
    if settings.tls is None:
        return _complete(conninfo)["sslrootcert"] or "~/.postgresql/root.crt"  # libpq's own rules apply.
    ca = settings.tls.ca or conninfo_to_dict(conninfo).get("sslrootcert")
    return None if ca in (None, "system") else str(ca)


def _complete(conninfo: str) -> dict[str, str]:
    """Return the options that libpq takes from ``conninfo``, its service and the ``PG*`` variables."""
    # libpq reads the service file, and then stops at the invalid mode without connecting.
    attempt = pq.PGconn.connect_start(make_conninfo(conninfo, sslmode="invalid").encode())
    try:
        return {option.keyword.decode(): os.fsdecode(option.val or b"") for option in attempt.info}
    finally:
        attempt.finish()


async def _refuse_encrypted_key(tls: TlsFiles, host: Host) -> None:
    if (cert := tls.cert) is None:
        return
    try:
        # libpq reads more formats than Python does, so it judges every other problem of the files.
        with suppress(OSError):
            await host.threads.run(
                lambda: load_key_pair(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), cert, tls.key),
                timeout=FILE_TIMEOUT,
                lane="tls",
            )
    except ValueError as error:
        raise StoreUnavailable(f"tls.key: {tls.key} cannot be used: {error}") from None


async def _prepare(driver: _Driver) -> Connection:
    cursor = await driver.execute(_INSPECT_SERVER)
    [(pid, is_standby, is_read_only, commits_early)] = await cursor.fetchall()
    if is_standby or is_read_only:
        reason = "it is a standby" if is_standby else "default_transaction_read_only is on"
        raise StoreUnavailable(f"the server is read-only, because {reason}; connect to a writable primary")
    # A pooler reports a process ID of its own. Its sessions are shared, so they must not keep our settings.
    is_direct = pid == driver.info.backend_pid
    # Without lock_timeout, abandoned statements would pile up behind a lock and use all of the server's connections.
    options = [f"{'default_' if is_direct else ''}transaction_isolation = 'read committed'", "lock_timeout = '3s'"]
    if commits_early:
        options.append("synchronous_commit = on")
    if is_direct:
        await driver.execute("".join(f"SET {option};" for option in options))
        if _get_option(driver, b"keepalives") != b"0":
            with suppress(psycopg.errors.InsufficientPrivilege):  # A hardened server may hide pg_settings.
                await driver.execute(_END_DEAD_SESSION)
    return Connection(driver, "" if is_direct else "".join(f"SET LOCAL {option};" for option in options))
