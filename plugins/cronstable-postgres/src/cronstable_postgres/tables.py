"""Decides whether a new connection may use the tables, and whether it may create them."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final
from weakref import WeakKeyDictionary

from psycopg.rows import TupleRow

from cronstable.api import StoreUnavailable
from cronstable_postgres.layout import TABLES, VERSION, qualify_names, render_revoke, render_tables
from cronstable_postgres.settings import Settings
lazy from cronstable.api import Host

type Run = Callable[[str, Mapping[str, object] | None], Awaitable[list[TupleRow]]]

SETUP_HINT: Final = "have an administrator run the SQL that `cronstable postgres schema --grant ROLE` prints"
HTTP_ROLES: Final = ("anon", "authenticated")
"""The roles as which Supabase runs the requests to its HTTP API."""

_INSPECT: Final = """
SELECT count(*), count(*) FILTER (WHERE EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND indisprimary)),
    EXISTS (SELECT FROM pg_namespace WHERE nspname = %(schema)s),
    ARRAY(SELECT rolname::text FROM pg_roles WHERE rolname = ANY(%(roles)s::text[]) AND rolname <> current_user)
FROM pg_class t WHERE oid IN (SELECT to_regclass(name) FROM unnest(%(tables)s::text[]) name)
"""
_FIND_RESTORE: Final = """
SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pg_restore'
"""
_FIND_EXPOSED: Final = """
SELECT DISTINCT role FROM unnest(%(roles)s::text[]) role, unnest(%(tables)s::text[]) name, pg_class t
WHERE t.oid = to_regclass(name) AND NOT relrowsecurity AND has_schema_privilege(role, relnamespace, 'USAGE')
    AND has_table_privilege(role, t.oid, 'SELECT, INSERT, UPDATE, DELETE')
ORDER BY role
"""
_LOCK_LAYOUT: Final = "SELECT pg_advisory_xact_lock(hashtext('cronstable_layout'));"

_seen: Final[WeakKeyDictionary[Host, set[object]]] = WeakKeyDictionary()
"""The database schemas in which each daemon has seen tables. It is global, because a reload replaces the stores."""
_roles_checked: Final[WeakKeyDictionary[Host, set[object]]] = WeakKeyDictionary()
"""The database schemas in which each daemon has checked the rights of ``HTTP_ROLES``."""


async def ensure_tables(run: Run, settings: Settings, host: Host) -> None:
    """Create the tables in a new database. Raise ``StoreUnavailable`` while they are being restored.

    A restore fails on tables that already exist, and on rows that duplicate its own. It adds the primary keys after
    the rows, so the tables are complete once each has its key.
    """
    schema, names = settings.schema, qualify_names(settings.schema)
    values = {"tables": [names[table] for table in TABLES], "schema": schema, "roles": list(HTTP_ROLES)}
    [(tables, keys, has_schema, http_roles)] = await run(_INSPECT, values)
    seen, place = _seen.setdefault(host, set()), (settings.url, *settings.parameters.items(), schema)
    is_new = not tables and place not in seen
    if is_new:
        if await run(_FIND_RESTORE, None):
            raise StoreUnavailable("pg_restore is running in this database, so the tables are not created yet")
        script = render_tables(schema, create_schema=not has_schema)
        await run(_LOCK_LAYOUT + script + (render_revoke(schema, http_roles) if http_roles else ""), None)
    seen.add(place)
    if not is_new and not tables:
        raise StoreUnavailable(
            "the tables have disappeared, so this node waits for a restore to bring them back; "
            f"to start with empty tables, restart a node or {SETUP_HINT}"
        )
    if not is_new and keys < len(TABLES):
        raise StoreUnavailable(
            "a table or its primary key is missing, so this node waits for a restore to finish; "
            "if none is running, restore again, or drop the cronstable_* tables and restart a node"
        )
    [(version,)] = await run(f"SELECT coalesce(max(version), 0) FROM {names['layout']}", None)
    if version != VERSION:
        remedy = "upgrade cronstable-postgres" if version > VERSION else SETUP_HINT
        raise StoreUnavailable(f"the tables have layout version {version}, but {VERSION} is needed; {remedy}")
    if http_roles and place not in _roles_checked.setdefault(host, set()):
        exposed = [role for (role,) in await run(_FIND_EXPOSED, {**values, "roles": http_roles})]
        _roles_checked[host].add(place)
        if exposed:
            host.log.warning(
                "postgres: the tables are open to %s, so an HTTP API such as Supabase's can expose them; run: %s",
                " and ".join(exposed),
                render_revoke(schema, exposed).strip(),
            )
