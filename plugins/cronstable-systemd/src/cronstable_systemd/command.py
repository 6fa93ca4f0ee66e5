"""The command line of the importer."""

import os
import shlex
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Final

import click

from cronstable.api import Json, format_config
from cronstable_systemd.managers import Manager, UnknownUser, find_account, find_folder, find_manager, list_links
from cronstable_systemd.services import convert
from cronstable_systemd.units import NotConvertible, Unit, read_unit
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
# A job without `user` runs as the daemon's user.
# In a cluster, each job runs on one node. For work on a certain machine, see clusterPolicy and onNodes.
"""


class _WouldDiffer(Exception):
    """A job would not do what its timer does. ``args`` has the reasons, each with its place and its remedy."""


@click.command("systemd")
@click.argument("paths", metavar="FILE_OR_FOLDER...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("--user", metavar="NAME", help="Read the units as this user's. A folder in a home needs no name.")
def systemd_command(paths: Sequence[Path], user: str | None) -> int:
    """Print .timer files, or all timers in a folder, as jobs. Their services and drop-ins are read too.

    \b
    cronstable import systemd /etc/systemd/system > jobs.yaml
    cronstable import systemd /lib/systemd/system/pg_dump@15-main.timer

    A timer stays with systemd if its job would do something else, as without its condition or its sandbox. The exit
    code is then 1. Standard error has each reason, and the smaller differences. The output begins with the command that
    disables the imported timers. A timer that is not enabled becomes a disabled job.
    """
    try:
        account = None if user is None else find_account(user)
    except KeyError:
        raise click.BadParameter(f"there is no user {user!r} here", param_hint="--user") from None
    get_manager = cache(partial(find_manager, given=[path for path in paths if path.is_dir()], user=account))
    timers: dict[str, Path] = {}
    for path in paths:
        for timer in _find_timers(path):
            timers.setdefault(timer.name, timer)
    instances = [name for name in timers if "@" in name and "@." not in name]
    templates = {f"{name.partition('@')[0]}@.timer" for name in instances}
    aliases = {name for name, path in timers.items() if _is_alias(path, timers)}
    wanted = sorted(timers.keys() - templates - aliases)
    jobs: list[Json] = []
    imported: dict[str, Manager] = {}
    for name in wanted:
        try:
            manager = get_manager(find_folder(timers[name]))
            job, remarks = _import(timers[name], manager)
            jobs.append(job)
            imported[name] = manager
        except _WouldDiffer as error:
            remarks = [f"{reason}; {name} is left out, and stays with systemd" for reason in error.args]
        except UnknownUser as error:
            remarks = [f"{timers[name]}: {error}; {name} is left out"]
        except NotConvertible as error:
            remarks = [f"{error}; {name} is left out"]
        for remark in remarks:
            click.echo(_make_printable(remark), err=True)
    config = format_config({"defaults": _DEFAULTS, "jobs": jobs}, verbatim=("command", "shell"))
    steps = "".join(f"# {_make_printable(line)}\n" for line in _list_steps(wanted, imported))
    # YAML is UTF-8 in any locale.
    click.echo((steps + _HEAD + config).encode(errors="backslashreplace"), nl=False)
    return int(len(jobs) < len(wanted))


def _make_printable(text: str) -> str:
    return text if text.isprintable() else ascii(text)


def _list_steps(wanted: Sequence[str], imported: Mapping[str, Manager]) -> Iterator[str]:
    """Yield the lines that say which timers to disable, and which to keep."""
    by_user: dict[str | None, list[str]] = {}
    for name, manager in imported.items():
        by_user.setdefault(manager.user.name if manager.user else None, []).append(name)
    if by_user:
        yield "Disable these timers before you load this file, or both will run:"
    for user, names in by_user.items():
        if user is None:
            yield f"  sudo systemctl disable --now {shlex.join(names)}"
        else:
            yield f"  systemctl --user disable --now {shlex.join(names)}  # as {user}"
    if staying := [name for name in wanted if name not in imported]:
        yield f"These timers have no job here, so do not disable them: {', '.join(staying)}"


def _find_timers(path: Path) -> list[Path]:
    if path.is_dir():
        if found := [*path.glob("*.timer"), *list_links(path)]:
            return found
        raise click.ClickException(f"{path} has no .timer file; `systemctl cat NAME.timer` shows where one is")
    if path.suffix not in (".timer", ".service"):
        raise click.ClickException(f"{path} is neither a folder nor a .timer file")
    return [path.with_suffix(".timer")]


def _is_alias(path: Path, names: Container[str]) -> bool:
    """Return True for a link to one of the timers in ``names`` under a second name."""
    real = os.path.basename(os.path.realpath(path))
    return real != path.name and "@" not in real and real in names


def _import(path: Path, manager: Manager) -> tuple[Json, list[str]]:
    name, folders = path.name, [*manager.folders, *([Path(os.path.realpath(path)).parent] if path.is_symlink() else [])]
    if name.endswith("@.timer"):
        raise NotConvertible(path, f"it is a template; name an instance, as in {name.replace('@', '@NAME')}")
    if (timer := read_unit(name, folders, manager.user)) is None:
        raise NotConvertible(path, "there is no such file")
    service = _read_service(timer, folders)
    job = convert(timer, service)
    if timer.obstacles or service.obstacles:
        raise _WouldDiffer(*timer.obstacles, *service.obstacles)
    if manager.enabled is not None and timer.name not in manager.enabled:
        job["enabled"] = False
        timer.remarks.append(f"{timer.path}: {name} is not enabled, so its job has `enabled: false`")
    return job, [*timer.remarks, *service.remarks]


def _read_service(timer: Unit, folders: Sequence[Path]) -> Unit:
    """Return the service that a timer starts."""
    settings = timer.list_values("Timer", "Unit", resets=False)
    for ignored in settings[1:]:
        timer.remark(ignored, "this line is ignored, because systemd takes only the first Unit")
    target, place = f"{timer.name.removesuffix('.timer')}.service", str(timer.path)
    if settings:
        target, place = expand(timer, settings[0], settings[0].value), settings[0].place
    if not target.endswith(".service") or "/" in target:
        raise NotConvertible(place, f"{target} is not the name of a service")
    if (service := read_unit(target, folders, timer.user)) is None:
        raise NotConvertible(place, f"{target} is not found; put it beside the timer, or name its folder too")
    return service
