"""The command line of the importer."""

import re
from collections.abc import Sequence
from typing import Any, Final

import click

from cronstable.api import format_config, read_text_file
from cronstable_docker.ofelia.entries import GLOBAL, Entry, NotConvertible
from cronstable_docker.ofelia.ini import read_ini
from cronstable_docker.ofelia.jobs import Conversion, list_unused
from cronstable_docker.ofelia.labels import read_labels

MAX_BYTES: Final = 64 << 20
_DEFAULTS: Final = {"utc": False, "captureStdout": True, "failsWhen": {"producesStderr": False}}
_HEAD: Final = """\
# Stop ofelia before you load this file, or both will run the jobs.
# Schedules use the daemon's local time, as ofelia's do. Give it the same TZ, or set `timezone`.
"""


@click.command("ofelia")
@click.argument("paths", metavar="FILE...", nargs=-1, required=True)
@click.option(
    "--five-columns",
    type=click.Choice(["seconds", "minutes"]),
    help="The first column of a schedule that has five: seconds in ofelia 0.3, minutes since 0.4.",
)
def ofelia_command(paths: Sequence[str], five_columns: str | None) -> int:
    """Print the jobs in ofelia's INI files, and in the labels of Compose files. The file - is standard input.

    \b
    cronstable import ofelia config.ini > jobs.yaml
    docker compose config | cronstable import ofelia - > jobs.yaml

    Differences in behaviour are listed on standard error. A job that is left out makes the exit code 1.
    """
    remarks: list[str] = []
    entries = [entry for path in paths for entry in _read(path, remarks)]
    for entry in entries:
        if entry.kind == GLOBAL:
            remarks += list_unused(entry)
    wanted = [entry for entry in entries if entry.kind != GLOBAL]
    jobs: dict[str, dict[str, Any]] = {}
    for entry in wanted:
        conversion = Conversion(entry, five_columns)
        try:
            _add(jobs, conversion.run(), entry, conversion.remarks)
            remarks += conversion.remarks
        except NotConvertible as error:
            remarks.append(f"{error}; {entry.name or entry.kind} is left out")
    for remark in remarks:
        click.echo(remark if remark.isprintable() else ascii(remark), err=True)
    if not wanted:
        raise click.ClickException(f"{', '.join(paths)}: there is no job in a section or in the labels of a service")
    # The conversion has escaped the jobs already, because some values keep their variables.
    config = format_config({"defaults": _DEFAULTS, "jobs": list(jobs.values())}, verbatim=("jobs",))
    # YAML is UTF-8 in any locale.
    click.echo((_HEAD + config).encode(errors="backslashreplace"), nl=False)
    return int(len(jobs) < len(wanted))


def _read(path: str, remarks: list[str]) -> list[Entry]:
    try:
        text = read_text_file("/dev/stdin" if path == "-" else path, limit=MAX_BYTES)
        is_ini = path.endswith(".ini") or re.match(r"(?:\s|[;#].*+)*+\[", text) is not None
        return (read_ini if is_ini else read_labels)(text, path, remarks)
    except OSError as error:
        raise click.ClickException(f"{path}: {error.strerror}") from None
    except NotConvertible as error:
        raise click.ClickException(str(error)) from None


def _add(jobs: dict[str, dict[str, Any]], job: dict[str, Any], entry: Entry, remarks: list[str]) -> None:
    """Add a job under a name of its own. In ofelia, jobs of different kinds may share a name."""
    name, number = job["name"], 1
    while job["name"] in jobs:
        number += 1
        job["name"] = f"{name}-{number}"
    if number > 1:
        remarks.append(f"{entry.place}: another job is named {name}, so this one is {job['name']}")
    jobs[job["name"]] = job
