"""``cronstable switch``, which takes the imported lines out of cron, and puts them back."""

import os
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NoReturn

import click
from msgspec import Struct, structs

from cronstable.config import Config, LoadResult
from cronstable.model.finding import Severity
from cronstable.model.job import Job
from cronstable.model.printable import format_count
from cronstable.system.text_files import MAX_CONFIG_BYTES
from cronstable_daemon.cli.crontab_import import way_back
from cronstable_daemon.cli.crontab_import.report import say
from cronstable_daemon.cli.crontab_import.rewrite import Edit, apply_edits
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.cli.remote.node_options import select_node
from cronstable_daemon.cli.service_user import explain_refused_users, find_service_user
from cronstable_daemon.http_api.node import HealthJson
from cronstable_daemon.loading.loaders import print_findings
from cronstable_daemon.system_cron import marks, notes, syntax
from cronstable_daemon.system_cron.changes import Change, ChangeKind, find_changes
from cronstable_daemon.system_cron.crons import Cron
from cronstable_daemon.system_cron.duplicates import find_duplicates
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.marks import MARK

_UNCHECKED: Final = "check yourself that cron has a line for each of its jobs, and that no other node runs one of them"
_FOR_PRINTED_FILE: Final = (
    "if you have imported without --into, delete that file first, unless it has lines that begin with `# leave:`; "
    "those do the switch: sed -n 's/^# leave: //p' FILE | sh -e"
)
_CONFIG_OPTION: Final = click.option(
    "-c", "--config", "path", default=DEFAULT_CONFIG, metavar="PATH", help="The service's configuration."
)


class _Obstacle(Struct, frozen=True):
    """Why a crontab cannot leave cron. ``has_no_lines``: the lines of its jobs are gone, which a daemon tells too."""

    crontab: str
    text: str
    has_no_lines: bool = False


@click.group("switch")
def switch_command() -> None:
    """Move the imported lines out of cron, or back.

    \b
    cronstable switch from-cron
    cronstable switch to-cron
    """


@switch_command.command("from-cron")
@_CONFIG_OPTION
@click.pass_context
def from_cron_command(context: click.Context, path: str) -> int:
    """Take the imported lines out of cron. They become comments, so start the service afterwards.

    \b
    cronstable switch from-cron && systemctl enable --now cronstable

    A line leaves cron only if the configuration has its job from `import crontab --all --into`. Nothing changes if the
    configuration has an error, if a crontab has been edited since the import, or if one cannot be written. While the
    daemon runs, an edited crontab is left out, and the others are still moved.
    """
    machine = context.find_object(Machine) or Machine()  # A test passes its own.
    config = _load(path)
    machine = machine.named_as_in(config.jobs)
    jobs = [job for job in config.jobs if _is_imported(job, machine.host)]
    if not jobs:
        problem = f"{path} has no job that was imported on {machine.host}; run `import crontab --all --into {path}`"
        _refuse([problem, _FOR_PRINTED_FILE])
    crontabs = _read_crontabs(machine, jobs)
    leaving = _find_active_lines(crontabs, jobs)
    obstacles = [*_check_files(crontabs, jobs), *_check_jobs(config, machine, leaving)]
    problems = list(_check_service(machine))
    # A refusal keeps the service from starting. Once it runs, a refusal would only let other jobs go on to run twice.
    if problems or (obstacles and not _is_daemon_running(path)):
        _refuse([*problems, *(each.text for each in obstacles)])
    obstacles = [each for each in obstacles if not each.has_no_lines]
    for each in obstacles:
        crontabs.pop(each.crontab, None)
        leaving.pop(each.crontab, None)
    edits = list(_plan_edits(machine, crontabs, leaving, jobs))
    changes = find_changes(jobs, machine, machine.host)
    try:
        apply_edits(edits)
    except OSError as error:
        _refuse([f"{error.filename} cannot be replaced: {error.strerror}"])
    with_new_variables = {each.crontab for each in changes if each.kind is ChangeKind.VARIABLE}
    for crontab in sorted(with_new_variables.intersection(crontabs)):
        say(f"warning: a variable of {crontab} has changed; its jobs keep their own, and the warning about that ends")
    count = sum(map(len, leaving.values()))
    if count:
        click.echo(
            f"Took {format_count(count, 'line')} out of cron. The imported jobs run only while the service does."
        )
    elif not obstacles:
        click.echo("The imported lines have already left cron.")
    for each in obstacles:
        say(f"{each.text}; that crontab was not changed")
    return 1 if obstacles else 0


def _is_daemon_running(path: str) -> bool:
    try:
        select_node(url=None, socket=None, config=path, token_file=None).get(HealthJson, "/healthz")
    except click.ClickException:
        return False
    return True


def _refuse(problems: Sequence[str]) -> NoReturn:
    for problem in problems:
        say(problem)
    raise click.ClickException("no crontab was changed")


def _load(path: str) -> Config:
    result = load_once(path)
    if result.config is None:
        _print_errors(result)
        remedy = "correct them" if os.geteuid() == 0 else "repeat the command with sudo"
        _refuse([f"{path} has errors; {remedy}"])
    return result.config


def _print_errors(result: LoadResult) -> None:
    # The advisories would bury the errors. Before the switch, each crontab has one.
    errors = tuple(each for each in result.findings if each.severity is Severity.ERROR)
    print_findings(structs.replace(result, findings=errors), "text")


def _is_imported(job: Job, host: str) -> bool:
    origin = job.options.imported_from
    return origin.get("host") == host and {"crontab", "lineChecksum"} <= origin.keys()


def _get_line(job: Job) -> tuple[str, str]:
    """Return the crontab of an imported job, and the checksum of its line."""
    origin = job.options.imported_from
    return origin["crontab"], origin["lineChecksum"]


def _read_crontabs(machine: Machine, jobs: Sequence[Job]) -> dict[str, list[str]]:
    """Return the lines of each job's crontab. One that is gone has none."""
    crontabs: dict[str, list[str]] = {_get_line(job)[0]: [] for job in jobs}
    try:
        for path, _ in machine.list_paths():
            if path in crontabs:
                crontabs[path] = machine.read_lines(path, MAX_CONFIG_BYTES)
    except OSError as error:
        _refuse([f"{error.filename} cannot be read: {error.strerror}"])
    return crontabs


def _find_active_lines(crontabs: dict[str, list[str]], jobs: Sequence[Job]) -> dict[str, dict[int, Job]]:
    """Return the job of each line that cron still runs, by crontab and number."""
    by_line = {_get_line(job): job for job in jobs}
    active = defaultdict[str, dict[int, Job]](dict)
    for path, lines in crontabs.items():
        for number, line in enumerate(lines, start=1):
            if not line.startswith(MARK) and (job := by_line.get((path, marks.hash_line(line)))):
                active[path][number] = job
    return dict(active)


def _plan_edits(
    machine: Machine, crontabs: dict[str, list[str]], leaving: dict[str, dict[int, Job]], jobs: Sequence[Job]
) -> Iterator[Edit]:
    """Yield the change of each crontab. One that has left cron before gets a new note."""
    files = defaultdict[str, set[str]](set)
    for job in jobs:
        files[_get_line(job)[0]].add(os.path.abspath(job.source.rpartition(":")[0]))
    for path, spool in machine.list_paths():
        if not (lines := crontabs.get(path)):
            continue
        cron, is_system = machine.choose_cron(spool), spool is None
        marked = notes.remove_additions(marks.add_marks(lines, leaving.get(path, ())))
        marked = notes.add_note(marked, " and ".join(sorted(files[path])))
        if cron is Cron.CRONIE and not is_system:
            marked = list(notes.add_spacers(marked))
        was_readable = syntax.check_file(cron, lines, is_system=is_system) is None
        if was_readable and (found := syntax.check_file(cron, marked, is_system=is_system)):
            _refuse([f"{path}: after the switch, {found[1].cause}; shorten it, and import again"])
        if marked != lines:
            yield Edit(machine.root + path, marks.encode_lines(lines), marks.encode_lines(marked))


def _check_service(machine: Machine) -> Iterator[str]:
    # Only root can read the imported files. A machine without the unit starts the daemon in its own way.
    if refusal := explain_refused_users(find_service_user(machine.root) or "root", ["root"]):
        yield refusal


def _check_files(crontabs: dict[str, list[str]], jobs: Sequence[Job]) -> Iterator[_Obstacle]:
    """Name each file whose jobs may no longer be what their crontab says."""
    checksums = {path: marks.hash_content(lines) for path, lines in crontabs.items()}
    groups = defaultdict[tuple[str, str], list[Job]](list)
    for job in jobs:
        groups[job.source.rpartition(":")[0], _get_line(job)[0]].append(job)
    for (file, path), own in groups.items():
        expected = {job.options.imported_from.get("crontabChecksum", checksums[path]) for job in own}
        if expected == {checksums[path]}:
            continue
        wanted = {_get_line(job)[1] for job in own}
        lines = [line for line in crontabs[path] if marks.hash_line(line) in wanted]
        if any(line.startswith(MARK) for line in lines):
            continue  # These jobs have left cron before, and a new import would pass over their lines.
        if not lines:
            remedy = "delete that file's `crontabChecksum` to keep its jobs, or delete the file to drop them"
            yield _Obstacle(path, f"{path} no longer has the lines of {file}; {remedy}", has_no_lines=True)
        else:
            remedy = f"delete {file} and import again, or delete its `crontabChecksum` to keep its jobs as they are"
            yield _Obstacle(path, f"{path} has changed since the import; {remedy}")


def _check_jobs(config: Config, machine: Machine, leaving: dict[str, dict[int, Job]]) -> Iterator[_Obstacle]:
    """Name each line that would run neither under cron nor in the daemon, or in both."""
    node = machine.host if config.cluster is None else config.cluster.node_name
    running = [job for job in config.jobs if job.options.enabled and job.options.runs_on(node)]
    spare = Counter(_get_line(job) for job in running if _is_imported(job, machine.host))
    for path, lines in leaving.items():
        for number, job in lines.items():
            spare[_get_line(job)] -= 1
            if spare[_get_line(job)] < 0:
                remedy = f"enable {job.name} at {job.source}, or delete that job to leave the line with cron"
                yield _Obstacle(path, f"{path}:{number}: no job would run this line here; {remedy}")
    for each in find_duplicates(running, machine, machine.host):
        if each.number not in leaving.get(each.crontab, {}):
            remedy = f"remove the line, or the job at {each.job.source}"
            text = f"{each.crontab}:{each.number}: cron would go on to run the command of {each.job.name}; {remedy}"
            yield _Obstacle(each.crontab, text)


@switch_command.command("to-cron")
@_CONFIG_OPTION
@click.option(
    "--all", "is_all", is_flag=True, help="Also restore the lines of jobs that fail over, on the last server."
)
@click.pass_context
def to_cron_command(context: click.Context, path: str, is_all: bool) -> int:
    """Put the imported lines back into cron. Stop and disable the service first.

    \b
    cronstable switch to-cron

    In a cluster, the lines of jobs that fail over stay marked, because the other nodes go on to run them. Without a
    cluster, or with --all, this also works if the configuration is broken. A line that a tool has written back is not
    added a second time. The command names each imported job that has no line in cron afterwards, and then exits with 1.
    """
    machine = context.find_object(Machine) or Machine()
    try:
        crontabs = [crontab for crontab, _ in machine.list_paths()]
    except OSError as error:
        _refuse([f"{error.filename} cannot be read: {error.strerror}; repeat the command with sudo"])
    config = _load_for_way_back(path, is_all=is_all)
    kept: dict[str, dict[int, Job]] = {}
    changes: list[Change] = []
    if config is not None:
        machine = machine.named_as_in(config.jobs)
        changes = find_changes(config.jobs, machine, machine.host)
        if not is_all:
            kept = way_back.find_lines_to_keep(machine, config, changes)
    count = 0
    errors = []
    # The service has stopped, so one file that cannot be written must not keep the others from cron.
    for crontab in crontabs:
        try:
            count += way_back.put_back(machine, crontab, kept.get(os.path.realpath(machine.root + crontab), {}))
        except OSError as error:
            errors.append(f"{crontab} was not changed: {error.strerror}; correct that, and repeat the command")
    click.echo(f"Put {format_count(count, 'line')} back into cron.")
    if config is None:
        remarks = [f"warning: {path} cannot be loaded, so {_UNCHECKED}"]
    else:
        result = way_back.Result(machine, config, [job for lines in kept.values() for job in lines.values()])
        errors += result.list_errors(is_last_server=is_all)
        remarks = [*result.describe_edits(changes), *result.list_remarks(is_last_server=is_all)]
    for message in (*errors, *remarks):
        say(message)
    return 1 if errors else 0


def _load_for_way_back(path: str, *, is_all: bool) -> Config | None:
    """Return the configuration, or None if it has errors. Refuse if those may hide jobs that fail over."""
    result = load_once(path, offline=True)
    if result.config is None and not is_all and way_back.may_have_cluster(result):
        _print_errors(result)
        problem = f"{path} has errors, so it is unknown which jobs fail over to other nodes"
        _refuse([f"{problem}; correct them, or on the last server run `cronstable switch to-cron --all`"])
    return result.config
