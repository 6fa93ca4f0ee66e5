"""The command line of the importer."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from cronstable.api import Json, format_config
from cronstable_systemd.services import convert
from cronstable_systemd.units import NotConvertible, list_folders, read_unit
from cronstable_systemd.values import expand

_DEFAULTS: Final = {
    "utc": False,
    "concurrencyPolicy": "Forbid",
    "captureStdout": True,
    "failsWhen": {"producesStderr": False},
    "workingDirectory": "/",
    "killTimeout": 90,
}
_HEAD: Final = """\
# Disable the timers before you load this file, or both will run.
# A job without `user` runs as the daemon's user. onMissed needs a state store or a claim log.
# In a cluster, each job runs on one node. For work on a certain machine, see clusterPolicy and onNodes.
"""


@click.command("systemd")
@click.argument("paths", metavar="FILE_OR_FOLDER...", nargs=-1, required=True, type=click.Path(path_type=Path))
def systemd_command(paths: Sequence[Path]) -> int:
    """Print .timer files, or all timers in a folder, as jobs. Their services and drop-ins are read too.

    \b
    cronstable import systemd /etc/systemd/system > jobs.yaml
    cronstable import systemd /lib/systemd/system/pg_dump@15-main.timer

    Differences in behaviour are listed on standard error. A timer that is left out makes the exit code 1.
    """
    folders = [path for path in paths if path.is_dir()]
    timers: dict[str, Path] = {}
    for timer in (timer for path in paths for timer in _find_timers(path)):
        timers.setdefault(timer.name, timer)
    templates = {f"{name.partition('@')[0]}@.timer" for name in timers if "@" in name and "@." not in name}
    wanted, jobs = sorted(timers.keys() - templates), list[Json]()
    for name in wanted:
        try:
            job, remarks = _import(name, list_folders(timers[name], folders), timers[name])
            jobs.append(job)
        except NotConvertible as error:
            remarks = [f"{error}; {name} is left out"]
        for remark in remarks:
            click.echo(remark if remark.isprintable() else ascii(remark), err=True)
    config = format_config({"defaults": _DEFAULTS, "jobs": jobs}, verbatim=("command", "shell"))
    # YAML is UTF-8 in any locale.
    click.echo((_HEAD + config).encode(errors="backslashreplace"), nl=False)
    return int(len(jobs) < len(wanted))


def _find_timers(path: Path) -> list[Path]:
    if path.is_dir():
        if found := [*path.glob("*.timer"), *path.glob("*.wants/*.timer")]:
            return found
        raise click.ClickException(f"{path} has no .timer file; `systemctl cat NAME.timer` shows where one is")
    if path.suffix not in (".timer", ".service"):
        raise click.ClickException(f"{path} is neither a folder nor a .timer file")
    return [path.with_suffix(".timer")]


def _import(name: str, folders: Sequence[Path], path: Path) -> tuple[Json, list[str]]:
    if name.endswith("@.timer"):
        raise NotConvertible(path, f"it is a template; name an instance, as in {name.replace('@', '@NAME')}")
    if (timer := read_unit(name, folders)) is None:
        raise NotConvertible(path, "there is no such file")
    setting = timer.get("Timer", "Unit")
    target = f"{name.removesuffix('.timer')}.service" if setting is None else expand(timer, setting, setting.value)
    place = timer.path if setting is None else setting.place
    if not target.endswith(".service") or "/" in target:
        raise NotConvertible(place, f"{target} is not the name of a service")
    if (service := read_unit(target, folders)) is None:
        raise NotConvertible(place, f"{target} is not found; put it beside the timer, or name its folder too")
    return convert(timer, service), [*timer.remarks, *service.remarks]
