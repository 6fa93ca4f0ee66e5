"""Remembers how each job was defined before an edit, so that the edit does not change the account of the past."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Mapping, Sequence
from datetime import UTC, tzinfo
from types import MappingProxyType
from typing import Final

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.cron.exclusions import NamedCalendar
from cronstable.cron.expression import Schedule
from cronstable.engine.scope import is_every_node
from cronstable.model.clock import EpochSeconds
from cronstable.model.decoding import decode_as
from cronstable.model.fingerprint import identify_schedule, read_schedule
from cronstable.model.job import ClusterPolicy, Job, JobOptions, Json
from cronstable.model.job_rules import JobRules
from cronstable.model.runs import RunRecord

KEPT_SECONDS: Final = 366 * 86_400
MAX_FORMER_VERSIONS: Final = 20
"""The most former versions of one job. The oldest that is kept also judges the rows before it."""
MAX_JOBS: Final = 10_000
MAX_BYTES: Final = 900 * 1024
_NO_SCHEDULE: Final = Schedule.parse("@manual", job_name="", zone=UTC)


class JobVersion(Struct, frozen=True, array_like=True, omit_defaults=True):
    """What the account needs of a job's definition from ``since`` to ``until``, which is None while it is in force.

    ``job`` and ``parents`` are today's names. ``former_name`` is the one under which the rows were stored, if another.
    ``work`` identifies the command. ``nodes`` is None unless each node runs the job, and then has its ``onNodes``.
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

    @property
    def stored_name(self) -> str:
        """The name of the job's stream of rows."""
        return self.former_name or self.job

    def make_job(self, calendars: Iterable[NamedCalendar], find_zone: Callable[[str], tzinfo | None]) -> Job:
        """Return a job without a command. It has no schedule if that cannot be read, or a calendar is gone."""
        options = JobOptions(
            enabled=not self.is_disabled,
            cluster_policy=ClusterPolicy.LEADER if self.nodes is None else ClusterPolicy.EVERY_NODE,
            raw=MappingProxyType({"onNodes": [*(self.nodes or ())]}),
        )
        found = read_schedule(self.schedule, Job(self.stored_name, "", _NO_SCHEDULE, options), find_zone)
        schedule, names = found or (_NO_SCHEDULE, [])
        used = [each for each in calendars if each.name in names]
        return Job(self.job, "", schedule.with_calendars(used) if len(used) == len(names) else _NO_SCHEDULE, options)


def describe_jobs(jobs: Mapping[str, Job], rules: JobRules, counted: Container[str]) -> dict[str, JobVersion]:
    """Return the versions of up to ``MAX_JOBS`` jobs. The ``counted`` ones come first."""
    chosen = sorted(jobs.values(), key=lambda job: job.name not in counted)[:MAX_JOBS]
    return {job.name: _describe_job(job, rules, needs_each=job.name in counted) for job in chosen}


def _describe_job(job: Job, rules: JobRules, *, needs_each: bool) -> JobVersion:
    if job.options.from_crontab:
        return JobVersion(job.name)  # The name may pass to another line, which is no edit of one job.
    return JobVersion(
        job.name,
        schedule=identify_schedule(job),
        work=_identify_work(job),
        needs_each=needs_each,
        parents=tuple(dict.fromkeys(name for scope in rules.scopes.get(job.name, ()) for name in scope.required)),
        nodes=job.options.on_nodes if is_every_node(job) else None,
        is_disabled=not job.options.enabled,
    )


def _identify_work(job: Job) -> str:
    """Return a hash of what the job does. It is far too short to reveal a secret among the values."""
    options = job.options
    place = options.working_directory, options.user, options.on_nodes
    values = options.environment, options.env_file, options.secret_files, options.fill_params(())
    text = ascii((job.command, job.runner and options.raw.get(job.runner), place, values))
    return hashlib.blake2b(text.encode("ascii"), digest_size=3).hexdigest()


def apply_edit(
    known: Sequence[JobVersion], loaded: Mapping[str, JobVersion], names: Container[str], at: EpochSeconds
) -> list[JobVersion]:
    """Return the versions after the ``loaded`` jobs have come into force. ``names`` has all configured jobs."""
    before = {each.job: each for each in known if each.until is None}
    gone = [each for each in before.values() if each.job not in names]
    renames = _find_renames(gone, [each for each in loaded.values() if each.job not in before], before, loaded)
    versions, added = [], dict(loaded)
    for old in (_rename(each, renames) for each in known):
        if old.until is not None:
            versions += [old] if old.until > at - KEPT_SECONDS else []
        elif (new := loaded.get(old.job)) is None:
            versions += [] if old.job in names else [replace(old, until=at)]
        elif replace(new, since=old.since, work=old.work) == old:
            versions.append(replace(added.pop(old.job), since=old.since))
        else:
            versions.append(replace(old, until=at))
    return _shorten([*versions, *(replace(each, since=at) for each in added.values())])


def _find_renames(
    gone: Sequence[JobVersion],
    added: Sequence[JobVersion],
    before: Mapping[str, JobVersion],
    after: Mapping[str, JobVersion],
) -> dict[str, str]:
    """Return the new name of each job for which exactly one was added with the same command, or the same children."""
    if not (gone and added):
        return {}
    renames = _pair({each.job: each.work for each in gone}, {each.job: each.work for each in added})
    old_children, new_children = _list_children(before), _list_children(after)
    while True:
        taken = set(renames.values())
        old = {
            each.job: frozenset(renames.get(child, child) for child in old_children.get(each.job, ()))
            for each in gone
            if each.job not in renames
        }
        new = {each.job: frozenset(new_children.get(each.job, ())) for each in added if each.job not in taken}
        if not (found := _pair(old, new)):
            return renames
        renames |= found


def _pair(old: Mapping[str, Hashable], new: Mapping[str, Hashable]) -> dict[str, str]:
    """Return the names that have the same key, unless that key is empty or another name has it too."""
    counts, by_key = Counter([*old.values(), *new.values()]), {key: name for name, key in new.items()}
    return {name: by_key[key] for name, key in old.items() if key and key in by_key and counts[key] == 2}


def _list_children(versions: Mapping[str, JobVersion]) -> dict[str, list[str]]:
    children: dict[str, list[str]] = {}
    for each in versions.values():
        for parent in each.parents:
            children.setdefault(parent, []).append(each.job)
    return children


def _rename(version: JobVersion, renames: Mapping[str, str]) -> JobVersion:
    if not renames:
        return version
    job, parents = renames.get(version.job, version.job), tuple(renames.get(name, name) for name in version.parents)
    former_name = "" if version.stored_name == job else version.stored_name
    return replace(version, job=job, parents=parents, former_name=former_name)


def _shorten(versions: Sequence[JobVersion]) -> list[JobVersion]:
    """Return as many versions as fit into a record. Those of jobs that need each occurrence come first."""
    ranked = sorted(versions, key=lambda each: (not each.needs_each, each.until is not None, -(each.until or 0)))
    kept, counts, room = [], Counter[str](), MAX_BYTES
    for each in ranked:
        counts[each.job] += each.until is not None
        if counts[each.job] <= MAX_FORMER_VERSIONS:
            room -= len(json.dumps(to_builtins(each)))
            kept += [each] if room >= 0 else []
    return kept


class _StoredVersions(Struct):
    versions: list[JobVersion]


def encode_versions(versions: Sequence[JobVersion], now: float) -> Mapping[str, Json]:
    """Return the stored record."""
    return {"at": now, "versions": to_builtins(versions)}


def decode_versions(record: Mapping[str, Json] | None) -> list[JobVersion] | None:
    """Parse a stored record. Return None if it is missing or damaged."""
    return None if (found := decode_as(_StoredVersions, record)) is None else found.versions


class VersionIndex:
    """The versions by job. One that ends after ``now`` was dated by a wrong clock, and is left out."""

    def __init__(self, versions: Iterable[JobVersion], now: float) -> None:
        self._starts: dict[str, EpochSeconds] = {}
        self._former: dict[str, list[JobVersion]] = {}
        self._by_stream: dict[str, list[JobVersion]] = {}
        for each in sorted(versions, key=lambda each: (each.until is None, each.until or 0)):
            if each.until is None:
                self._starts[each.job] = each.since
            elif each.until <= now:
                self._former.setdefault(each.job, []).append(each)
                self._by_stream.setdefault(each.stored_name, []).append(each)

    def get_start(self, job: str) -> EpochSeconds | None:
        """Return since when the job has had its present version."""
        return self._starts.get(job)

    def list_former(self, job: str) -> Sequence[JobVersion]:
        """Return a job's former versions, oldest first."""
        return self._former.get(job, ())

    def list_removed(self, names: Container[str]) -> list[JobVersion]:
        """Return the last version of each job that is not among the configured ``names``."""
        return [versions[-1] for job, versions in sorted(self._former.items()) if job not in names]

    def select_rows(self, job: str, stream: str, rows: Sequence[RunRecord]) -> Sequence[RunRecord]:
        """Return the rows of a stream that belong to ``job``. After a rename, a new job may have got the old name."""
        versions = self._by_stream.get(stream, ())
        last_owner = stream if stream in self._starts or not versions else versions[-1].job
        if last_owner == job and all(each.job == job for each in versions):
            return rows

        def find_owner(row: RunRecord) -> str:
            at = row.key.nominal_time or row.finished_at
            return next((each.job for each in versions if at <= (each.until or 0)), last_owner)

        return [row for row in rows if find_owner(row) == job]
