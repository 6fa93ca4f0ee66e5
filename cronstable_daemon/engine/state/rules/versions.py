"""Remembers how each job was defined before an edit, so that the edit does not change the account of the past."""

import json
import math
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, tzinfo
from itertools import chain, pairwise
from types import MappingProxyType
from typing import Final

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.cron.exclusions import NamedCalendar
from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds
from cronstable.model.fingerprint import identify_schedule, read_schedule
from cronstable.model.job import Job, JobOptions, has_on_paused, is_every_node
from cronstable.model.job_edits import Work, find_renames, identify_work, list_repairing
from cronstable.model.job_names import NameUse
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import ClusterPolicy
from cronstable_daemon.engine.state.rules.calendar_dates import CalendarRecord

KEPT_SECONDS: Final = 366 * 86_400
MAX_FORMER_VERSIONS: Final = 20
"""The most former versions of one job. The oldest that is kept also judges the rows before it."""
MAX_JOBS: Final = 10_000
MAX_BYTES: Final = 900 * 1024
_FIELDS_OF_2_10: Final = 13
_NO_SCHEDULE: Final = Schedule.parse("@manual", job_name="", zone=UTC)


class JobVersion(Struct, frozen=True, array_like=True, omit_defaults=True):
    """What the account needs of a job's definition from ``since`` to ``until``, which is None while it is in force.

    ``job`` and ``parents`` are today's names. ``former_name`` is the one under which the rows were stored, if another.
    ``work`` identifies the command. ``nodes`` is None unless each node runs the job, and then has its ``onNodes``.
    ``line`` is the name and the line key that a line of a crontab had.
    ``rows_kept`` is the lowest limit that the history of a job with ``needs_each`` has had, or else 0.
    ``repairs_paused``: the job writes ``onPaused: repair``. ``repairs_by_default``: it has that without the key. This
    is None without ``needs_each``, and in a record of 2.10. It holds only after ``upgraded_at``.
    """

    job: str
    since: EpochSeconds = 0
    schedule: str = ""
    work: str = ""
    until: EpochSeconds | None = None
    needs_each: bool = False
    parents: tuple[str, ...] = ()
    nodes: tuple[str, ...] | None = None
    is_disabled: bool = False
    former_name: str = ""
    line: tuple[str, str] | None = None
    rows_kept: int = 0
    repairs_paused: bool = False
    repairs_by_default: bool | None = None
    upgraded_at: EpochSeconds = 0

    @property
    def stored_name(self) -> str:
        """The name of the job's stream of rows."""
        return self.former_name or self.job

    @property
    def zone(self) -> str:
        """The name of the schedule's time zone, which ``identify_schedule`` puts last. It is empty if unknown."""
        return self.schedule.rpartition("|")[2]

    def in_zone(self, zone: str) -> JobVersion:
        """Return this version with the name of another time zone."""
        return replace(self, schedule=self.schedule.removesuffix(self.zone) + zone)

    @property
    def repairs_paused_after(self) -> float:
        """The time after which the skips of a pause are to repair. A new key or an upgrade revives no old pause."""
        if self.repairs_by_default:
            return max(self.since, self.upgraded_at)
        return self.since if self.repairs_paused else math.inf

    def make_job(self, calendars: Iterable[NamedCalendar], find_zone: Callable[[str], tzinfo | None]) -> Job:
        """Return a job without a command. It has no schedule if that cannot be read, or a calendar is gone."""
        options = JobOptions(
            enabled=not self.is_disabled,
            cluster_policy=ClusterPolicy.LEADER if self.nodes is None else ClusterPolicy.EVERY_NODE,
            raw=MappingProxyType({"onNodes": [*(self.nodes or ())]}),
        )
        name = self.stored_name if self.line is None else self.line[0]
        found = read_schedule(self.schedule, Job(name, "", _NO_SCHEDULE, options), find_zone)
        schedule, names = found or (_NO_SCHEDULE, [])
        used = [each for each in calendars if each.name in names]
        return Job(self.job, "", schedule.with_calendars(used) if len(used) == len(names) else _NO_SCHEDULE, options)


def describe_jobs(
    jobs: Mapping[str, Job], rules: JobRules, counted: Mapping[str, int], line_keys: Mapping[str, str]
) -> dict[str, JobVersion]:
    """Return the versions of up to ``MAX_JOBS`` jobs. The ``counted`` ones come first, each with its limit of rows."""
    chosen = sorted(jobs.values(), key=lambda job: job.name not in counted)[:MAX_JOBS]
    repairing = list_repairing(jobs, rules) if counted else ()
    return {job.name: _describe_job(job, rules, counted, line_keys.get(job.name), repairing) for job in chosen}


def _describe_job(
    job: Job, rules: JobRules, counted: Mapping[str, int], line_key: str | None, repairing: Container[str]
) -> JobVersion:
    is_written = has_on_paused(job.options)
    repairs = job.name in counted and job.name in repairing
    repairs_by_default = repairs and not is_written
    return JobVersion(
        job.name,
        schedule=identify_schedule(job),
        work="" if line_key else identify_work(job),
        needs_each=job.name in counted,
        parents=tuple(dict.fromkeys(name for scope in rules.scopes.get(job.name, ()) for name in scope.required)),
        nodes=job.options.on_nodes if is_every_node(job) else None,
        is_disabled=not job.options.enabled,
        line=(job.name, line_key) if line_key else None,
        rows_kept=counted.get(job.name, 0),
        repairs_paused=repairs and is_written,
        repairs_by_default=repairs_by_default if job.name in counted else None,
    )


def follow_lines(
    known: Iterable[JobVersion], find_owner: Callable[[str, str], str | None], names: Container[str]
) -> Iterator[JobVersion]:
    """Give each version of a crontab's line to the job that owns its rows now. ``names`` has all configured jobs.

    If its command is gone, ``FILE:LINE`` becomes the removed job ``FILE:LINE@HASH``, because another line may get that
    number. Release 2.5 stored only the name of a line. That version is dropped, so that an upgrade is no edit.
    """
    for each in known:
        if each.line is None:
            if each.schedule or each.until is not None or each.job not in names:
                yield each
        elif (owner := find_owner(*each.line)) is not None and owner in names:
            yield replace(each, job=owner)
        else:
            suffix = f"@{each.line[1][:6]}" if ":" in each.job else ""
            yield replace(each, job=each.job.removesuffix(suffix) + suffix)


def date_upgrade(loaded: Mapping[str, JobVersion], started_at: EpochSeconds) -> dict[str, JobVersion]:
    """Give the ``loaded`` jobs the daemon's start as ``upgraded_at``. A version that has such a time keeps its own."""
    dated = {job: replace(each, upgraded_at=started_at) for job, each in loaded.items() if each.repairs_by_default}
    return {**loaded, **dated}


def apply_edit(
    known: Sequence[JobVersion],
    loaded: Mapping[str, JobVersion],
    names: Container[str],
    at: EpochSeconds,
    name_readers: Container[str] = (),
) -> list[JobVersion]:
    """Return the versions after the ``loaded`` jobs have come into force.

    ``names`` has all configured jobs, and ``name_readers`` those that read their name.
    """
    before = {each.job: each for each in known if each.until is None}
    gone = {job: Work(each.work, each.schedule) for job, each in before.items() if job not in names}
    arrived = (each for job, each in loaded.items() if job not in before)
    works = {each.job: Work(each.work, each.schedule if each.job in name_readers else "") for each in arrived}
    renames = find_renames(gone, works)
    versions = []
    added = dict(loaded)
    for old in (_rename(each, renames) for each in known):
        if old.until is not None:
            if old.until > at - KEPT_SECONDS:
                versions.append(old)
        elif (new := loaded.get(old.job)) is None:
            if old.job not in names:  # Otherwise the job is only beyond `MAX_JOBS`, and was not removed.
                versions.append(replace(old, until=at))
        elif (continued := continue_version(old, new)) is not None:
            versions.append(continued)
            del added[old.job]
        else:
            versions.append(replace(old, until=at))
    return shorten([*versions, *(replace(each, since=at) for each in added.values())])


def continue_version(old: JobVersion, new: JobVersion) -> JobVersion | None:
    """Return one version for the times of both, or None if ``new`` is another version.

    The command and the limit of rows may differ, because neither begins a new version. Nor does the upgrade from 2.10.
    """
    if old.repairs_by_default is None and new.repairs_by_default is not None:
        old = replace(old, repairs_by_default=new.repairs_by_default, upgraded_at=new.upgraded_at)
    new = replace(new, upgraded_at=old.upgraded_at)
    if replace(new, since=old.since, until=old.until, work=old.work, rows_kept=old.rows_kept) != old:
        return None
    return replace(new, since=old.since, rows_kept=min(old.rows_kept, new.rows_kept))


def list_name_uses(versions: Sequence[JobVersion]) -> Iterator[NameUse]:
    """Yield the name that each former version had.

    Each edit reaches the nodes at different times. So a name passes to its next job halfway between the two edits.
    """
    starts: dict[str, list[EpochSeconds]] = {each.former_name: [] for each in versions if each.former_name}
    for each in versions:
        if each.stored_name in starts:
            starts[each.stored_name].append(each.since)
    for each in versions:
        if each.until is not None:
            name, line_key = each.line or (each.stored_name, None)
            reused_at = min((at for at in starts.get(name, ()) if at >= each.until), default=each.until)
            yield NameUse(each.job, name, (each.until + reused_at) // 2, line_key, given_up_at=each.until)


def _rename(version: JobVersion, renames: Mapping[str, str]) -> JobVersion:
    if not renames:
        return version
    job = renames.get(version.job, version.job)
    parents = tuple(renames.get(name, name) for name in version.parents)
    former_name = "" if version.stored_name == job else version.stored_name
    return replace(version, job=job, parents=parents, former_name=former_name)


def shorten(versions: Sequence[JobVersion]) -> list[JobVersion]:
    """Return as many versions as fit into a record, with at most ``MAX_FORMER_VERSIONS`` former ones of each job."""
    kept = []
    former_counts = Counter[str]()
    room = MAX_BYTES
    for each in sorted(versions, key=_rank):
        if each.until is not None:
            # Each new command in a crontab's line leaves a removed job. Those jobs share the limit of the line's name.
            name, _line_key = each.line or (each.job, None)
            former_counts[name] += 1
            if former_counts[name] > MAX_FORMER_VERSIONS:
                continue
        # A full record of 2.10 must keep its versions, so its fields decide. The later ones fit into the blanks that
        # this count includes, and the room between `MAX_BYTES` and the limit of a record.
        room -= len(json.dumps(to_builtins(each)[:_FIELDS_OF_2_10]))
        if room < 0:
            break
        kept.append(each)
    return kept


def _rank(version: JobVersion) -> tuple[bool, float]:
    """Sort the versions that need each occurrence first. In each group, present ones precede the newest former ones."""
    ended_at = math.inf if version.until is None else version.until
    return not version.needs_each, -ended_at


class StoredVersions(Struct, frozen=True, rename="camel"):
    """The stored record, which was written ``at`` a wall time.

    ``arrived_at``: when the node that stored the last edit had got it. Release 2.5 leaves that out.
    ``calendars``: the dates that were in force. Releases before 2.9 leave them out.
    """

    versions: Sequence[JobVersion]
    at: float = 0.0
    arrived_at: float | None = None
    calendars: tuple[CalendarRecord, ...] = ()

    @property
    def edited_at(self) -> float:
        """The time after which a node must have got its jobs for them to count as an edit."""
        return self.at if self.arrived_at is None else self.arrived_at


class VersionIndex:
    """The versions by job. One that ends after ``now`` was dated by a wrong clock, and is left out."""

    def __init__(self, versions: Iterable[JobVersion], now: float) -> None:
        self._present: dict[str, JobVersion] = {}
        self._former: dict[str, list[JobVersion]] = {}
        for each in sorted(versions, key=lambda each: (each.until is None, each.until or 0)):
            if each.until is None:
                self._present[each.job] = each
            elif each.until <= now:
                self._former.setdefault(each.job, []).append(each)

    def get_start(self, job: str) -> EpochSeconds | None:
        """Return since when the job has had its present version."""
        return self._present[job].since if job in self._present else None

    def get_repairs_paused_after(self, job: str) -> float:
        """Return ``repairs_paused_after`` of the job's present version."""
        return self._present[job].repairs_paused_after if job in self._present else math.inf

    def find_untrimmed(self, job: str, rows: int) -> EpochSeconds | None:
        """Return since when a history with only so many ``rows`` cannot have been trimmed, if that is known."""
        since = None
        for each in filter(None, (self._present.get(job), *reversed(self.list_former(job)))):
            if rows >= each.rows_kept or each.until != since or each.former_name:
                break
            since = each.since
        return since

    def find_beginnings(self, job: str) -> tuple[EpochSeconds, EpochSeconds]:
        """Return when the job was added, and when it first was an enabled step of a chain. 0 stands for unknown."""
        if (present := self._present.get(job)) is None:
            return 0, 0
        versions = [*self.list_former(job), present]
        added_at = versions[0].since
        for version in versions:
            lacks_parents = present.parents and not version.parents
            if not (version.is_disabled or lacks_parents):
                return added_at, version.since
        return added_at, present.since

    def list_former(self, job: str) -> Sequence[JobVersion]:
        """Return a job's former versions, oldest first."""
        return self._former.get(job, ())

    def list_all(self, job: str) -> Sequence[JobVersion]:
        """Return a job's former versions and its present one, oldest first."""
        former = self.list_former(job)
        return [*former, self._present[job]] if job in self._present else former

    def find_at(self, job: str, at: EpochSeconds) -> JobVersion | None:
        """Return the version that a job had at a time, if that is known."""
        for each in self.list_all(job):
            if each.since < at <= (each.until or math.inf):
                return each
        return None

    def find_last_needs(self) -> dict[str, EpochSeconds]:
        """Return the end of each job's last former version that needed each occurrence."""
        former = chain.from_iterable(self._former.values())
        return {each.job: each.until or 0 for each in former if each.needs_each}

    def list_removed(self, names: Container[str]) -> list[JobVersion]:
        """Return the last version of each job that is not among the configured ``names``."""
        former = sorted(self._former.items())
        return [versions[-1] for job, versions in former if job not in names]


def find_return(versions: Sequence[JobVersion]) -> EpochSeconds:
    """Return when a job that was disabled or removed last came back, or 0. ``versions`` are oldest first."""
    for earlier, later in reversed(list(pairwise(versions))):
        if earlier.is_disabled or earlier.until != later.since:
            return later.since
    return 0
