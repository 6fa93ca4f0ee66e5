"""Finds and corrects a sequence that is behind the records, as after logical replication or a partial restore.

An append keeps its stream in order without this. A stream that is emptied and then filled again relies on the sequence
alone.
"""

import math
from typing import Final

from cronstable.api import Seconds, StoreUnavailable
from cronstable_postgres.database import Database
from cronstable_postgres.layout import qualify_names
lazy from cronstable.api import Host

RETRY_AFTER: Final[Seconds] = 3600.0
"""The wait after a correction has failed. The usual cause is a missing right."""

# This takes one index lookup per stream. A plain max() would visit every record.
_FIND_NUMBER_AHEAD: Final = """
WITH RECURSIVE newest AS (
    (SELECT namespace, stream, number FROM {records} ORDER BY namespace DESC, stream DESC, number DESC LIMIT 1)
    UNION ALL
    SELECT earlier.* FROM newest, LATERAL (
        SELECT namespace, stream, number FROM {records} WHERE (namespace, stream) < (newest.namespace, newest.stream)
        ORDER BY namespace DESC, stream DESC, number DESC LIMIT 1
    ) earlier
)
SELECT max(number) FROM (SELECT number FROM newest UNION ALL SELECT number FROM {quarantine}) used
HAVING max(number) >= (SELECT last_value + is_called::integer FROM {numbers})
"""
# The comparison follows the lock, so that the second of two nodes does not set the sequence back.
_RAISE: Final = """
WITH locked AS MATERIALIZED (SELECT pg_advisory_xact_lock(hashtext('cronstable_numbers')))
SELECT setval(%(sequence)s, %(number)s) FROM locked WHERE nextval(%(sequence)s) <= %(number)s
"""


class RecordSequence:
    """The sequence that numbers the records of all namespaces in one schema."""

    def __init__(self, database: Database, host: Host) -> None:
        self.name = qualify_names(database.settings.schema)["numbers"]
        self._database = database
        self._host = host
        self._needs_check = True
        self._is_behind = False
        self._next_try = -math.inf

    async def find_number_ahead(self) -> int | None:
        """Return the highest stored number if the sequence has not passed it."""
        rows = await self._database.read(_FIND_NUMBER_AHEAD)
        return int(rows[0][0]) if rows else None

    async def raise_above(self, number: int) -> bool:
        """Let the sequence continue after ``number``. Return False if it had passed that number already."""
        return bool(await self._database.write(_RAISE, sequence=self.name, number=number))

    def note_behind(self) -> None:
        """Have the next ``correct`` check again, because an append has drawn too low a number."""
        self._needs_check = True
        self._is_behind = True

    async def correct(self) -> None:
        """Check and raise the sequence at the first call, and after ``note_behind``. A failure is only logged."""
        boot = self._host.clock.now().boot
        if not self._needs_check or boot < self._next_try:
            return
        self._needs_check = False  # A check that outlasts the caller's timeout must not stop every append.
        try:
            await self._check_and_raise()
        except StoreUnavailable as error:
            # A role that may only draw numbers cannot read the sequence. That alone is no fault.
            if self._is_behind:
                self._next_try = boot + RETRY_AFTER
                self._host.log.warning(
                    "postgres: the sequence %s is behind the records, and this node cannot raise it: %s",
                    self.name,
                    error,
                )
        self._is_behind = False

    async def _check_and_raise(self) -> None:
        number = await self.find_number_ahead()
        if number is None:
            return
        self._is_behind = True
        if await self.raise_above(number):
            self._host.log.warning(
                "postgres: the sequence %s was behind the records, as after logical replication; it now continues "
                "after %d",
                self.name,
                number,
            )
