"""The work of ``cronstable switch to-cron``: it restores each line that no other node would run as well."""

import os.path
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final

from cronstable.config import Config, LoadResult
from cronstable.model.job import Job, is_every_node
from cronstable.model.printable import format_count, format_names
from cronstable.system.text_files import MAX_CONFIG_BYTES, read_leniently
from cronstable_daemon.cli.crontab_import.report import say
from cronstable_daemon.cli.crontab_import.rewrite import Edit, apply_edits
from cronstable_daemon.system_cron import marks, notes
from cronstable_daemon.system_cron.changes import Change, ChangeKind
from cronstable_daemon.system_cron.duplicates import Duplicate, find_duplicates, find_marked_lines
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.marks import MARK

_NAMED_JOBS: Final = 20
_CLUSTER_KEY: Final = re.compile(r"""(?m)(?:^|^[^#\n]*[{,])[ \t]*["']?cluster["']?[ \t]*:""")


def may_have_cluster(result: LoadResult) -> bool:
    """Return True if a configuration with errors may have the section ``cluster``. Its files may not be YAML."""
    for path in result.watched:
        try:
            if _CLUSTER_KEY.search(read_leniently(path, MAX_CONFIG_BYTES)):
                return True
        except FileNotFoundError, IsADirectoryError:
            continue
        except OSError:
            return True
    return False


def runs_elsewhere(job: Job, config: Config) -> bool:
    """Return True if another node does the job's work once this one has left. A disabled job may be enabled again."""
    if config.cluster is None:
        return False
    fails_over = config.cluster.elect_leader and not is_every_node(job)
    return fails_over or not job.options.runs_on(config.cluster.node_name)


def find_lines_to_keep(machine: Machine, config: Config, changes: Iterable[Change]) -> dict[str, dict[int, Job]]:
    """Return the job of each marked line that another node runs, by the crontab's real path and the line's number."""
    own = list(find_marked_lines(config.jobs, machine, machine.host))
    found = [each for each in own if runs_elsewhere(each.job, config)]
    edited = (each for each in changes if each.kind is ChangeKind.EDITED and runs_elsewhere(each.job, config))
    found += [Duplicate(each.job, each.crontab, each.number) for each in edited]
    with_own_job = {(each.crontab, each.number) for each in own if each.job.options.enabled}
    # A job may have got another server as its `host`, or one job may now stand for the equal lines of two servers.
    for host in {job.options.imported_from.get("host", machine.host) for job in config.jobs} - {machine.host}:
        for each in find_marked_lines(config.jobs, machine, host):
            has_own_job = (each.crontab, each.number) in with_own_job
            is_same_work = each.job.name.startswith(f"{machine.host}.") or not is_every_node(each.job)
            if is_same_work and not has_own_job and runs_elsewhere(each.job, config):
                found.append(each)
    kept = defaultdict[str, dict[int, Job]](dict)
    for each in found:
        kept[os.path.realpath(machine.root + each.crontab)][each.number] = each.job
    return dict(kept)


def put_back(machine: Machine, path: str, kept: Collection[int]) -> int:
    """Remove the marks of one crontab, except in the ``kept`` lines. Return the number of lines that cron gains."""
    lines = machine.read_lines(path, MAX_CONFIG_BYTES)
    restored = marks.remove_marks(lines, kept)
    dropped = len(lines) - len(restored)
    if not kept:
        restored = notes.remove_additions(restored)
    if restored == lines:
        return 0
    apply_edits([Edit(machine.root + path, marks.encode_lines(lines), marks.encode_lines(restored))])
    if dropped:
        say(f"{path}: it already has {format_count(dropped, 'imported line')} again, which it keeps only once")
    return sum(line.startswith(MARK) for line in lines) - len(kept) - dropped


class Result:
    """Says what has become of the jobs. ``kept`` has those whose lines are still marked."""

    def __init__(self, machine: Machine, config: Config, kept: Sequence[Job]) -> None:
        self._config, self._kept, self._host = config, kept, machine.host
        self._own = [job for job in config.jobs if job.options.imported_from.get("host") == machine.host]
        self._in_cron = {each.job.name: each.job for each in find_duplicates(config.jobs, machine, machine.host)}

    def list_errors(self, *, is_last_server: bool) -> Iterator[str]:
        """Name the jobs that cron does not run, or that another node runs too."""
        if self._kept:
            yield (
                f"other nodes run these jobs, so their lines stay marked: {_name(self._kept)}; "
                "keep cronstable installed, and run `cronstable switch to-cron --all` here once no other node runs them"
            )
        if not is_last_server and (doubled := self._list_doubled()):
            yield (
                f"cron already has active lines for these jobs, which other nodes run too: {_name(doubled)}; "
                "remove the lines, or the jobs"
            )
        # A deployment or a user may have removed a marked line.
        kept = {job.name for job in self._kept}
        lost = [job for job in self._own if job.options.enabled and job.name not in self._in_cron]
        for file, jobs in _group_by_file(job for job in lost if job.name not in kept).items():
            if not is_last_server and (moved := [job for job in jobs if runs_elsewhere(job, self._config)]):
                yield f"cron has no line for {_name(moved)}; add none while other nodes run the jobs of {file}"
                jobs = [job for job in jobs if not runs_elsewhere(job, self._config)]
            if jobs:
                yield f"cron has no line for {_name(jobs)}; copy each from {file} into its crontab"

    def describe_edits(self, changes: Iterable[Change]) -> Iterator[str]:
        """Name the jobs whose restored lines were edited, or have other variables, since the switch."""
        kept = {job.name for job in self._kept}
        by_crontab = defaultdict[str, list[Job]](list)
        for each in changes:
            if each.kind in (ChangeKind.EDITED, ChangeKind.VARIABLE) and each.job.name not in kept:
                by_crontab[each.crontab].append(each.job)
        for crontab, jobs in by_crontab.items():
            yield f"warning: cron now follows the edits of {crontab}, which {_name(jobs)} did not; check that crontab"

    def list_remarks(self, *, is_last_server: bool) -> Iterator[str]:
        """Say what else cron now runs, and what remains to do."""
        if disabled := [job for job in self._in_cron.values() if not job.options.enabled]:
            yield f"warning: cron runs the lines of these disabled jobs again: {_name(disabled)}"
        if is_last_server and (doubled := self._list_doubled()):
            yield f"warning: these jobs run twice while any other node is up: {_name(doubled)}"
        if self._config.cluster is None:
            return
        if is_last_server:
            yield from self._name_other_servers()
            return
        tied = (job for job in self._own if job.options.enabled and not runs_elsewhere(job, self._config))
        for file, jobs in _group_by_file(tied).items():
            yield f"the other nodes will miss {_name(jobs)}; delete these jobs from their copy of {file}, and reload"

    def _name_other_servers(self) -> Iterator[str]:
        """Name the jobs that fail over and came from other servers. Their lines there may still be marked."""
        by_host = defaultdict[str, list[Job]](list)
        for job in self._config.jobs:
            host = job.options.imported_from.get("host", self._host)
            if host != self._host and job.options.enabled and not is_every_node(job):
                by_host[host].append(job)
        for host, jobs in by_host.items():
            yield f"warning: cron runs {_name(jobs)} only after `cronstable switch to-cron --all` on {host}"

    def _list_doubled(self) -> list[Job]:
        return [job for job in self._in_cron.values() if job.options.enabled and runs_elsewhere(job, self._config)]


def _group_by_file(jobs: Iterable[Job]) -> dict[str, list[Job]]:
    by_file = defaultdict[str, list[Job]](list)
    for job in jobs:
        by_file[job.source.rpartition(":")[0]].append(job)
    return by_file


def _name(jobs: Sequence[Job]) -> str:
    return format_names([job.name for job in jobs], _NAMED_JOBS)
