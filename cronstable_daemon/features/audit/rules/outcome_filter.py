"""Selects stored rows by their outcome before they are parsed, because parsing takes most of a read's time."""

from collections.abc import Collection, Mapping, Sequence

from cronstable.model.job import Json
from cronstable.model.runs import Outcome

type _Record = Mapping[str, Json]


def select_records(records: Sequence[_Record], outcomes: Collection[Outcome]) -> Sequence[_Record]:
    """Return the records with one of the ``outcomes``, and each that may replace or outrank one of those.

    ``merge_rows`` and ``drop_outranked`` compare a row only with those of its run, and a skip with those of its times.
    The first record always stays, because it says where the history begins.
    """
    names = [outcome.value for outcome in outcomes]
    wanted = [record for record in records if record.get("outcome") in names]
    if not wanted:
        return records[:1]
    run_ids = {str(record["runId"]) for record in wanted if record.get("runId")}
    times: set[float | None] = set()
    gaps: list[tuple[float, float]] = []
    for skip in (record for record in wanted if record.get("outcome") == Outcome.SKIPPED):
        if (first := _get_time(skip, "scheduledAt")) is None:
            return records  # Any run outranks the skip of an @reboot job.
        times.add(first)
        if (last := _get_time(skip, "skippedUntil")) is not None:
            gaps.append((first, last))

    def is_needed(record: _Record) -> bool:
        if record.get("outcome") in names or str(record.get("runId")) in run_ids:
            return True
        at = _get_time(record, "scheduledAt")
        return at in times or (at is not None and any(first <= at <= last for first, last in gaps))

    return [records[0], *filter(is_needed, records[1:])]


def _get_time(record: _Record, key: str) -> float | None:
    value = record.get(key)
    return value if isinstance(value, int | float) else None
