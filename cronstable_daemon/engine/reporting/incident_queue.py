"""Names the incidents, applies their changes in order, and moves an incident to the present name of its job."""

from collections.abc import Awaitable, Callable
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Seconds
from cronstable.model.job import Job, is_every_node
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.incidents import HOOKS_PREFIX, PREFIX, Change, IncidentStore, is_for_hooks
from cronstable_daemon.engine.reporting.rules.alerts import Incident, merge_renamed, rename
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run, make_stream_name
from cronstable_daemon.system.delivery_queue import DeliveryQueue

UPDATE_TIMEOUT: Final[Seconds] = 120.0
QUEUE_LIMIT: Final = 50_000
"""The most updates that wait for the store. One outage can fail every job, with a few updates each."""

type AfterChange = Callable[[Incident | None, Incident | None], Awaitable[None]]
"""Gets an incident as it was before and after a change, once that change is stored."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class IncidentQueue:
    """Changes the incidents in the background. ``on_updated`` hears of each incident that was read or changed."""

    _loaded: LoadedConfig
    _gate: Gate
    _incidents: IncidentStore
    _queue: DeliveryQueue
    _on_updated: Callable[[str, Incident | None], None]

    def __attrs_post_init__(self) -> None:
        self.moved: dict[str, str] = {}
        """By a former name, the name to which this daemon has last moved an incident."""

    def name_incident(self, job: Job, *, for_hooks: bool = False) -> str:
        """Return the name of the incident of a job's ``alert``, or of its hooks."""
        prefix = HOOKS_PREFIX if for_hooks else PREFIX
        if is_every_node(job):
            node = find_only_node(job) if job.name in self._gate.elsewhere else self._loaded.node
            if node is not None:
                return make_stream_name(f"{prefix}/node", node, job.name)
        return make_stream_name(f"{prefix}/job", job.name)

    def find_owner(self, incident: Incident) -> str | None:
        """Return the present name of the incident's job. None stands for a crontab's line that another has replaced."""
        row = decode_run(incident.job, incident.run)
        return incident.job if row is None else self.find_row_owner(row)

    def find_row_owner(self, row: RunRecord) -> str | None:
        """Like ``find_owner``, for an incident's row that is already decoded."""
        owned = self._rename_row(row)
        return None if owned is None else owned.key.job

    def _rename_row(self, row: RunRecord) -> RunRecord | None:
        """Return an incident's row under the present name of its job."""
        groups = self._loaded.names.group(row.key.job, [row])
        # A former name that no job has also keeps the row.
        owner = next((name for name in groups if name != row.key.job), row.key.job)
        return groups[owner][0] if owner in groups else None

    def submit(self, name: str, change: Change, then: AfterChange | None = None) -> None:
        """Queue a change for the job that has this name now. The incident of an earlier holder moves to its job."""
        displaced: Incident | None = None

        async def change_own(incident: Incident | None) -> Incident | None:
            nonlocal displaced
            is_foreign = incident is not None and self.find_owner(incident) != incident.job
            displaced = incident if is_foreign else None  # After a conflict, only the last try counts.
            return await change(None if is_foreign else incident)

        async def finish(before: Incident | None, after: Incident | None) -> None:
            if displaced is not None:
                self._move(name, displaced)
            if then is not None:
                await then(before if displaced is None else None, after)

        self.submit_for_any_job(name, change_own, finish)

    def submit_for_any_job(self, name: str, change: Change, then: AfterChange | None = None) -> None:
        """Queue a change of the incident under this name, whichever job it belongs to."""

        async def update() -> None:
            before, after = await self._incidents.update(name, change)
            self._on_updated(name, after)
            if then is not None:
                await then(before, after)

        self._queue.submit(name, update)

    def move_to_job(self, name: str) -> None:
        """Queue the move of an incident to the name that its job's incident has now."""

        async def arrive(before: Incident | None, _: Incident | None) -> None:
            if before is not None:
                self._move(name, before)

        self.submit_for_any_job(name, if_present(lambda _: None), arrive)

    def _move(self, name: str, incident: Incident) -> None:
        """Store an incident that was taken from ``name`` under its job's present name. Drop it if that job is gone."""
        stored = decode_run(incident.job, incident.run)
        row = None if stored is None else self._rename_row(stored)
        if row is None or (job := self._gate.configured.get(row.key.job)) is None:
            return
        for_hooks = is_for_hooks(name)
        renamed = rename(incident, job.name, encode_run(row, self._loaded.node), for_hooks=for_hooks)

        async def arrive(present: Incident | None) -> Incident:
            return merge_renamed(present, renamed)

        self.moved[name] = self.name_incident(job, for_hooks=for_hooks)
        self.submit(self.moved[name], arrive)


def find_only_node(job: Job) -> str | None:
    """Return the one name in ``onNodes``. Other nodes then use that node's incident, which its success ends."""
    first, *others = job.options.on_nodes or ("*",)
    is_pattern = any(char in first for char in "*?[")
    return None if others or is_pattern else first


def if_present(rule: Callable[[Incident], Incident | None]) -> Change:
    """Return a change that applies ``rule`` if the incident exists."""

    async def change(incident: Incident | None) -> Incident | None:
        return incident and rule(incident)

    return change
