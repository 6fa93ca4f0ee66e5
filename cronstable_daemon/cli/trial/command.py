"""The command line of ``cronstable try``."""

import json
import os
import shlex
import sys
from collections.abc import Callable, Mapping, Set
from contextlib import redirect_stderr, suppress
from dataclasses import replace
from typing import Final

import anyio
import click

from cronstable.api import StartRefused
from cronstable.config.shell_variables import list_unset, list_used
from cronstable.config.validation.accounts import find_account
from cronstable.model.decision import because
from cronstable.model.definition import definitions
from cronstable.model.end_cause import CANCELLED, NO_CAUSE, EndKind
from cronstable.model.job import Job, gets_named_variables
from cronstable.model.runs import Outcome, RunRecord
from cronstable.model.state_words import name_record
from cronstable.plugin.errors import PluginError
from cronstable.process.posix_spawn import keep_descriptors_from_children
from cronstable.process.spawn import SpawnFailed, clean_signal_state
from cronstable_daemon.cli.loading import warn
from cronstable_daemon.cli.registry import DEFAULT_CONFIG, FAILED, OK
from cronstable_daemon.cli.remote.param_options import param_options, read_values
from cronstable_daemon.cli.schedule_tools import read_clock
from cronstable_daemon.cli.service_user import explain_refused_users, find_service_user
from cronstable_daemon.cli.subcommand import INTERRUPTED
from cronstable_daemon.cli.terminal import format_duration, format_time, sanitize
from cronstable_daemon.cli.trial.attempt import Trial
from cronstable_daemon.cli.trial.environment import (
    SERVICE_UMASK,
    build_environment,
    list_notable,
    list_own,
    list_withheld,
    override_variables,
    parse_variables,
    swap_environment,
)
from cronstable_daemon.cli.trial.inputs import check_params, check_user, choose_time, explain_passing, load_job
from cronstable_daemon.cli.trial.output import open_log
from cronstable_daemon.cli.trial.programs import compare_programs
from cronstable_daemon.cli.trial.service import list_service_files, read_service_variables
from cronstable_daemon.cli.trial.surprises import list_losses
from cronstable_daemon.engine.runs.prepare import select_inherited
from cronstable_daemon.loading.loaders import load_plugins_and_warn
from cronstable_daemon.system.console import hold_standard_descriptors

_PASS_PATH: Final = "add -e PATH if the daemon has your PATH, as in a container"


@click.command("try")
@click.argument("name", metavar="JOB")
@click.option("-c", "--config", "path", metavar="PATH", default=DEFAULT_CONFIG, help="Configuration file or directory.")
@click.option("--scheduled-at", "when", metavar="T", help="The scheduled time (default: the latest occurrence).")
@click.option(
    "-e",
    "--env",
    "passed",
    metavar="NAME[=VALUE]",
    multiple=True,
    callback=parse_variables,
    help="Pass on one of your variables, or set one. It wins over the job's `environment`. May be repeated.",
)
@param_options
@click.option("--as-me", is_flag=True, help="Ignore the job's `user` and `group`.")
@click.option("--dry-run", is_flag=True, help="Print the command or request and its variables, masked. Run nothing.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before the start.")
@click.pass_context
def try_command(
    context: click.Context,
    name: str,
    path: str,
    when: str | None,
    passed: dict[str, str],
    params: dict[str, str],
    sources: dict[str, str],
    as_me: bool,
    dry_run: bool,
    yes: bool,
) -> int:
    """Run one attempt of JOB now, as a daemon would, and print its output and its result. It needs no daemon.

    The work is real, and can overlap a run of the cluster. Nothing is recorded, reported or retried, and no parent or
    child is started. A terminal asks first. Ctrl-C ends the run, also on another machine. The job gets a
    service's environment and not yours, and -e adds a variable.

    \f
    That environment has PATH, LANG, HOME, USER, LOGNAME, SHELL and the umask 022. Your TZ and the switches for crontabs
    are kept. -e also applies to ${VAR} in the configuration and to SSH_AUTH_SOCK. A remote run gets only the variables
    that its job sets. A warning names a program that your PATH finds elsewhere. In a container, the daemon has the
    image's PATH, so add -e PATH.

    A job in /etc/cronstable.d also gets the variables in /etc/default/cronstable and /etc/default/cronstable-site, but
    not those of `systemctl edit`. If you cannot read such a file, set each variable that the job uses with -e.

    A job is refused if its command or keys use a variable of yours that is not passed on. Scripts are not searched, so
    your other variables are listed. An -e is refused if a parameter, the run or the command would replace its value.

    A warning names a variable that the command reads without a default, and that nobody sets. Under sudo, which drops
    your variables, a terminal refuses such a job without --yes. Write -e NAME=VALUE, or -e NAME= for an empty value.

    Only this job's secrets and variables must exist. The run has its own CRONSTABLE_OCCURRENCE_ID, and no fence. A job
    without `workingDirectory` runs in the current directory.

    \b
    cronstable try export -c site/cronstable.d --dry-run
    cronstable try export -c site/cronstable.d --scheduled-at 2026-10-25 -e PGHOST

    Exit code: 0 if the run succeeded, 1 if it did not or could not start, 2 for wrong usage. After Ctrl-C, the process
    ends by SIGINT, so that a shell's loop ends too.
    """
    hold_standard_descriptors()
    keep_descriptors_from_children()
    clean_signal_state()
    plugins = load_plugins_and_warn(warn)
    now = read_clock(context)
    service = read_service_variables(list_service_files(path))
    environ = build_environment(service.values | passed)
    callers = swap_environment(environ)
    os.umask(SERVICE_UMASK)
    withheld = list_withheld(callers, environ)
    config, job = load_job(path, name, plugins, environ, withheld, now, trust_defaults=service.is_complete)
    job = override_variables(job, passed)
    _warn_of_service_user(job)
    if as_me:
        job = replace(job, options=replace(job.options, user=None, group=None))
    at = choose_time(job, when, now)
    account = check_user(job, must_switch=not dry_run)
    swap_environment(callers)  # --param-from can name one of them.
    values = check_params(job, read_values(job.options, params, sources, lambda given: check_params(job, given)))
    swap_environment(environ)
    open_log()
    trial = Trial(config, plugins, job, at, values)
    if losses := list(list_losses(job, passed, trial.variables)):
        raise click.ClickException("\n".join(map(sanitize, losses)))
    own = {*list_own(job), *trial.variables, *account}
    inherited = select_inherited(job.options, environ)
    of_service = {name for name in service.values if inherited.get(name) == environ[name]}
    lacking = list_withheld(callers, inherited) - own
    # The service's unknown variables cannot reach a job that inherits none.
    may_inherit = job.options.inherits_environment or gets_named_variables(job.options)
    knows_service = service.is_complete or not may_inherit
    _check_lacking(job, lacking, dry_run=dry_run)
    _warn_of_replaced(callers, inherited, of_service=of_service - own - passed.keys())
    unset = list_unset(job, known={*own, *inherited, *lacking}, with_defaults=not knows_service)
    is_interactive = not yes and os.isatty(0)
    _check_unset(unset, callers, knows_service=knows_service, is_interactive=is_interactive, dry_run=dry_run)
    has_default_path = "PATH" not in {*own, *of_service}
    if has_default_path:
        _warn_of_programs(job, callers, inherited)
    time = None if at is None else format_time(at, job.schedule.zone)
    if dry_run:
        for remark in _list_remarks(job, trial.node):
            click.echo(sanitize(remark), err=True)
        return anyio.run(_describe, trial, job, time or "none", account)
    _announce(job, trial.node, time, is_interactive=is_interactive)
    return _execute(trial, job, has_default_path=has_default_path)


def _announce(job: Job, node: str, time: str | None, *, is_interactive: bool) -> None:
    """Say what is about to run. On a terminal, ask first, and fail the command if the user declines."""
    subject = f"{job.name} {_say_how(job)}"
    if time is not None:
        subject += f", for {time}"
    sentences = [f"This really runs {subject}.", *_list_remarks(job, node), "The run is not recorded."]
    click.echo(sanitize(" ".join(sentences)), err=True)
    if is_interactive and not _confirm():
        raise click.ClickException("not started")


def _execute(trial: Trial, job: Job, *, has_default_path: bool) -> int:
    """Run the attempt, and print its result. Return the exit code."""
    record = anyio.run(_run, trial)
    with suppress(OSError):  # The terminal may have been closed.
        _show_verdict(job, record, has_default_path=has_default_path)
    if trial.is_interrupted:
        return INTERRUPTED
    return OK if record.outcome in (Outcome.SUCCESS, Outcome.SKIPPED) else FAILED


def _check_lacking(job: Job, lacking: Set[str], *, dry_run: bool) -> None:
    """Refuse a command that uses one of the caller's variables and would not get it. Name the other such variables."""
    if used := list_used(job, lacking):
        message = f"the command uses {', '.join(used)}, which you have and the job would not; {explain_passing(used)}"
        _refuse(message, dry_run=dry_run)
    if others := list_notable(lacking - set(used)):
        click.echo(sanitize(f"cronstable: not passed on without -e: {', '.join(others)}"), err=True)


def _check_unset(
    names: list[str], callers: Mapping[str, str], *, knows_service: bool, is_interactive: bool, dry_run: bool
) -> None:
    """Name the command's variables that nobody sets. Refuse it if a value may exist that this process cannot see."""
    if not names:
        return
    fact = f"the command uses {', '.join(names)}"
    remedy = f"add -e {names[0]}=VALUE, or -e {names[0]}= for an empty value"
    if not knows_service:
        _refuse(f"{fact}, which the service may set; {remedy}", dry_run=dry_run)
    elif "SUDO_USER" in callers and is_interactive:
        # A script gets only the warning below: the variable may be optional, and the daemon runs the job without it.
        _refuse(f"{fact}, which nobody sets, and sudo drops your variables; {remedy}", dry_run=dry_run)
    else:
        warn(f"{fact}, which nobody sets; {remedy}")


def _refuse(message: str, *, dry_run: bool) -> None:
    if not dry_run:
        raise click.ClickException(message)
    warn(message)


def _warn_of_service_user(job: Job) -> None:
    """Say if this machine's service could not start the job, although the attempt may work with sudo."""
    user, service_user = job.options.user, find_service_user()
    if service_user is None or job.runner is not None or user is None:
        return
    is_own_id = user == find_account("user", service_user)
    if not is_own_id and (refusal := explain_refused_users(service_user, [str(user)])):
        warn(refusal)


def _warn_of_replaced(callers: Mapping[str, str], environ: Mapping[str, str], of_service: Set[str]) -> None:
    for name in sorted(of_service & callers.keys()):
        if callers[name] != environ[name]:
            warn(f"the job gets the service's {name}, which differs from yours; add -e {name} to use yours")


def _warn_of_programs(job: Job, callers: Mapping[str, str], environ: Mapping[str, str]) -> None:
    for difference in compare_programs(job, callers_path=callers.get("PATH", ""), jobs_path=environ["PATH"]):
        warn(sanitize(f"{difference}; {_PASS_PATH}"))


def _list_remarks(job: Job, node: str) -> list[str]:
    """Return the reasons why a daemon on this machine would not run the job."""
    remarks = []
    if not job.options.enabled:
        remarks.append("The job is disabled.")
    if not job.options.runs_on(node):
        remarks.append(f"The job is for another node ({', '.join(job.options.on_nodes)}), and this is {node}.")
    return remarks


def _say_how(job: Job) -> str:
    """Name the user. For a runner, add its summary, which has the target."""
    if job.runner is None:
        return f"as {_name_user(job)}"
    section = job.options.raw.get(job.runner)
    if isinstance(section, Mapping) and section.get("user"):
        return f"({job.command}) as {section['user']}"
    return f"({job.command}), started by {_name_caller()}"


def _name_user(job: Job) -> str:
    user, group = job.options.user, job.options.group
    name = _name_caller() if user is None else str(user)
    return name if group is None else f"{name}, group {group}"


def _name_caller() -> str:
    return build_environment({}).get("USER", f"uid {os.geteuid()}")


def _confirm() -> bool:
    """Ask on the terminal, also if the output goes to a pipe or a file."""
    try:
        with open(0, "w", closefd=False) as terminal, redirect_stderr(sys.stderr if os.isatty(2) else terminal):
            return click.confirm("Start it?", err=True)
    except OSError:
        raise click.ClickException("the terminal cannot be asked; add --yes") from None


async def _run(trial: Trial) -> RunRecord:
    async with trial.open():
        return await trial.run()


async def _describe(trial: Trial, job: Job, time: str, account: Mapping[str, str]) -> int:
    async with trial.open():
        try:
            mask, variables = await trial.describe(account)
            request = await trial.preview_request()
        except (PluginError, SpawnFailed, StartRefused) as error:
            click.echo(f"Error: {sanitize(error)}", err=True)
            return FAILED
        work = _describe_work(job, mask) if request is None else {"runner": "http", "request": mask(request)}
        for label, value in {"time": time, **work}.items():
            click.echo(f"{label + ':':<11}" + f"\n{'':<11}".join(map(sanitize, value.splitlines())))
        click.echo("variables:")
        for name, value in sorted(variables.items()):
            click.echo(sanitize(f"  {name}={value}"))
    return OK


def _describe_work(job: Job, mask: Callable[[str], str]) -> dict[str, str]:
    options = job.options
    command = mask(job.command) if isinstance(job.command, str) else shlex.join(map(mask, job.command))
    if job.runner is not None:
        ((_, definition),) = definitions([job])
        section = json.dumps(definition.keys.get(job.runner), indent=2, ensure_ascii=False)
        return {"runner": job.runner, "command": command, "settings": mask(section)}
    shell = (options.shell or "/bin/sh") if isinstance(job.command, str) else "none"
    directory = options.working_directory or f"{os.getcwd()} (a daemon uses its own; set `workingDirectory`)"
    if options.starts_in_home:
        directory = "$HOME, or the daemon's own if the job cannot enter that"
    return {"command": command, "shell": shell, "user": _name_user(job), "directory": mask(directory)}


def _show_verdict(job: Job, record: RunRecord, *, has_default_path: bool) -> None:
    state = name_record(record)
    is_said_by_state = record.end_cause in (NO_CAUSE, CANCELLED)
    reason = "" if is_said_by_state else f": {record.fail_text}"
    if record.skip_reason is not None:
        reason = f": {because(record.skip_reason)} (exit {record.exit_code})"
    took = f" in {duration}" if (duration := format_duration(record.duration)) else ""
    print(sanitize(f"{job.name}: {state}{took}{reason}"), file=sys.stderr)
    if record.error_line:
        print(sanitize(f"error: {record.error_line}"), file=sys.stderr)
    if record.end_cause.kind is EndKind.WROTE_TO_STDERR:
        print("hint: to let only the exit code count, write `failsWhen: {producesStderr: false}`", file=sys.stderr)
    elif record.exit_code == 127 and record.started_at is not None and job.runner is None:
        remedy = "write the program's whole path, or set the job's PATH"
        if has_default_path:
            remedy = f"`try` uses a service's PATH; {_PASS_PATH}. Otherwise {remedy}"
        print(f"hint: {remedy}", file=sys.stderr)
