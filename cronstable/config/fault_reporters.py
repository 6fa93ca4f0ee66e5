"""Chooses the reporters for the messages about a configuration with errors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cronstable.model.job import Json
from cronstable.plugin.descriptors import Section


def get_reporters(hook: Json | Section) -> Section:
    """Return the ``report`` block of ``notify``, of ``alert`` or of a hook. It is empty if the hook is off."""
    if not isinstance(hook, Mapping) or hook.get("enabled") is False:
        return {}
    reporters = hook.get("report")
    return reporters if isinstance(reporters, Mapping) else {}


def list_refusal_reporters(notify: Section, shared: Section, job_keys: Sequence[Section]) -> tuple[Section, ...]:
    """Return the ``report`` blocks that can tell of a refused start, best first.

    ``shared`` is ``sharedDefaults``. ``job_keys`` has the ``defaults`` of the files, and then the keys of the jobs.
    """
    distinct = {repr(block): block for block in _list_blocks(notify, shared, job_keys) if block}
    return tuple(distinct.values())


def _list_blocks(notify: Section, shared: Section, job_keys: Sequence[Section]) -> Iterator[Section]:
    events = notify.get("events")
    if isinstance(events, list) and "reload_failure" in events:
        yield get_reporters(notify)
    yield get_reporters(shared.get("alert"))
    yield get_reporters(notify)
    for keys in job_keys:
        yield get_reporters(keys.get("alert"))
    for hook in ("onPermanentFailure", "onFailure"):
        for keys in job_keys:
            # The command of a job's hook may clean up after that job, and not tell anybody.
            yield {name: section for name, section in get_reporters(keys.get(hook)).items() if name != "shell"}
