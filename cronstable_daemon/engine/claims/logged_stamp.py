"""Finds the state store's stamp in the claim log, also on a node that does not lead."""

from contextlib import suppress
from typing import Final

from cronstable.plugin.contract.lease_store import Claims
from cronstable_daemon.engine.claims.rules import records
from cronstable_daemon.engine.claims.rules.metadata import STAMP

MAX_RECORDS: Final = 50
"""A stamp follows within seconds of any work, so it is near the end of the log. A log up to 2.7 has none."""


async def find_logged_stamp(log: Claims) -> int | None:
    """Return the last logged count, 0 if there is none, or None if the store does not answer."""
    if (span := await log.span()) is None:
        return None
    first = max(1, span.first, span.last - MAX_RECORDS)
    for number in range(span.last, first - 1, -1):
        if (answer := await log.read(number)) is None:
            return None
        with suppress(records.DamagedRecordError):
            changes = records.decode(answer[0] or b"").changes
            if changes is not None and isinstance(count := changes.metadata.get(STAMP), int):
                return count
    return 0
