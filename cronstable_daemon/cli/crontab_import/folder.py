"""Writes one file for each crontab into a configuration folder, for ``--into``.

The names of files and jobs begin with the host's name, so that the files of several servers fit into one folder.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import count

import click
from msgspec.structs import replace

from cronstable.model.job import Job
from cronstable.model.printable import format_count
from cronstable_daemon.cli.crontab_import.converter import Converter
from cronstable_daemon.cli.crontab_import.drafts import Draft, has_room, select_valid
from cronstable_daemon.cli.crontab_import.names import choose_names, take_name
from cronstable_daemon.cli.crontab_import.report import Reporter, say
from cronstable_daemon.cli.crontab_import.yaml_text import choose_own_defaults, format_own_file
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.loading.loaders import print_findings
from cronstable_daemon.system_cron.duplicates import find_duplicates
from cronstable_daemon.system_cron.jobs import Conversion
from cronstable_daemon.system_cron.machine import Crontab, Machine

_MAX_NAME = 80


def import_into(folder: str, machine: Machine, reporter: Reporter) -> tuple[list[Conversion], int]:
    """Write the files. Return what they hold, and the number of active lines that the folder already had."""
    configured = _load_jobs(folder)
    machine = machine.named_as_in(configured)
    known = defaultdict[str, dict[int, Job]](dict)
    for duplicate in find_duplicates(configured, machine, machine.host):
        known[duplicate.crontab][duplicate.number] = duplicate.job
    taken = {job.name: 1 for job in configured}
    converter = Converter(machine, reporter)
    drafts: dict[str, Draft] = {}
    for crontab in machine.list_crontabs():
        for number, job in known[crontab.path].items():
            reporter.advise(crontab, number, f"this line is already the job {job.name} at {job.source}")
        conversion = converter.convert(crontab, known[crontab.path])
        if not conversion.jobs or not has_room(conversion, choose_own_defaults(conversion), reporter):
            continue
        prefix = _name_crontab(machine.host, crontab)
        conversion = _name_jobs(conversion, prefix, taken)
        path = next(path for path in _list_paths(folder, prefix) if path not in drafts and not os.path.lexists(path))
        drafts[path] = Draft(conversion, format_own_file(conversion, machine))
    valid = select_valid(drafts, folder, reporter)
    for path, draft in valid.items():
        _create(path, draft.text)
        say(f"cronstable: wrote {path}, with {format_count(len(draft.conversion.jobs), 'job')}")
    if valid:
        machine.record.write(machine.host)  # The server may be renamed before the daemon's first start.
    if valid and machine.zone is None:
        say("cronstable: warning: this machine's time zone has no name; for a cluster, add `timezone` to these files")
    return [draft.conversion for draft in valid.values()], sum(map(len, known.values()))


def _load_jobs(folder: str) -> Sequence[Job]:
    if not os.path.isdir(folder):
        return ()
    result = load_once(folder, offline=True)
    if result.config is None:
        print_findings(result, "text")
        raise click.ClickException(f"{folder} has errors, so its jobs are unknown; correct them, and import again")
    return result.config.jobs


def _name_crontab(host: str, crontab: Crontab) -> str:
    """Return a name such as ``web1.ann``, ``web1.etc-crontab`` or ``web1.cron.d-shop``."""
    own = crontab.owner or "-".join(crontab.path.split("/")[-2:])
    # The daemon passes over a file whose name begins with a dot or an underscore.
    return re.sub(r"[^A-Za-z0-9._-]+", "-", f"{host}.{own[:_MAX_NAME]}").lstrip("._-")


def _name_jobs(conversion: Conversion, prefix: str, taken: dict[str, int]) -> Conversion:
    names = choose_names([job.entry.line for job in conversion.jobs], "")
    names = [take_name(f"{prefix}.{name[:_MAX_NAME]}", taken) for name in names]
    return replace(conversion, jobs=[replace(job, name=name) for job, name in zip(conversion.jobs, names, strict=True)])


def _list_paths(folder: str, prefix: str) -> Iterator[str]:
    """Yield the paths for a crontab's file, best first. A later import of further lines needs a second one."""
    yield os.path.join(folder, f"{prefix}.yaml")
    for number in count(2):
        yield os.path.join(folder, f"{prefix}.{number}.yaml")


def _create(path: str, text: str) -> None:
    try:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with open(descriptor, "wb") as file:
                file.write(text.encode())
                file.flush()
                os.fsync(descriptor)  # The switch must not outlast this file in a power cut.
        except OSError:
            with suppress(OSError):
                os.unlink(path)
            raise
    except OSError as error:
        raise click.ClickException(
            f"{path} cannot be written: {error.strerror}; correct that, and import again"
        ) from None
