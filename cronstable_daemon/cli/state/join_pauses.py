"""Turns the pauses and mutes of a single server into records of its jobs, so that they cover no other job."""

from collections.abc import AsyncIterator, Sequence

from msgspec.structs import replace

from cronstable.plugin.contract.state_store import StateStore
from cronstable_daemon.cli.state.joining_server import read_all, read_newest
from cronstable_daemon.engine.gate.pauses import ORDER_STEP
from cronstable_daemon.engine.gate.rules.pause_set import PauseSet, applies_to
from cronstable_daemon.engine.gate.rules.pause_streams import PauseStreams
from cronstable_daemon.engine.gate.rules.pauses import PauseChange, decode_changes, encode_change, sort_changes
from cronstable_daemon.engine.state.rules.records import encode
from cronstable_daemon.model.decoding import decode_as


async def read_group_changes(store: StateStore, streams: PauseStreams) -> list[PauseChange]:
    """Return the pauses and resumes that are not stored with a job."""
    changes = [decode_as(PauseChange, record) for record in await read_all(store, streams.groups)]
    record = await read_newest(store, streams.whole_set) or {}
    pause_set = decode_as(PauseSet, record.get("set")) or PauseSet()
    return [*filter(None, changes), *pause_set.changes]


async def convert_pauses(
    source: StateStore,
    streams: PauseStreams,
    job: str,
    groups: Sequence[PauseChange],
    outdated: Sequence[PauseChange],
    now: float,
) -> AsyncIterator[bytes]:
    """Yield the records of the job's own stream, including the server's ``groups`` that apply to the job.

    ``outdated`` has the cluster's resumes and ended pauses. The records get a higher order, so that those end nothing.
    """
    changes = list(decode_changes(await read_all(source, streams.name_own(job))))
    stored_ids = {each.id for each in changes}
    added = {each.id: replace(each, lines=()) for each in groups if applies_to(each, job) and each.id not in stored_ids}
    # Each node polls each of these streams, so a pause that is over does not get a new one.
    if changes or any(each.is_in_force(now) for each in added.values()):
        changes += added.values()
    order = max((each.order for each in outdated if applies_to(each, job)), default=0.0)
    for change in sort_changes(changes):
        order = max(change.order, order + ORDER_STEP)
        yield encode({**encode_change(replace(change, order=order)), "job": job})
