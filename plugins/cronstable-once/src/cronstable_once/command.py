"""``cronstable once``: runs a command on one server per scheduled time, or lists the records."""

import atexit
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing, closing, contextmanager, suppress
from datetime import datetime
from typing import Any, Final

import anyio
import click
import msgspec

from cronstable.api import ConfiguredStore, InvalidSettings, StoreUnavailable
from cronstable_once import child
from cronstable_once.call import Call
from cronstable_once.caller import identify_caller, record_refusal
from cronstable_once.claim import INTERRUPTED, Result, Run, log
from cronstable_once.documents import Documents
from cronstable_once.listing import Row, format_table, read_rows
from cronstable_once.records import Outcome
from cronstable_once.request import Request, build_request, normalize_name
from cronstable_once.times import DEFAULT_TOLERANCE, CallRefused, format_time
lazy from cronstable_once.supervisor import Supervisor

UNAVAILABLE: Final = 75
REFUSED: Final = 78
"""The values of EX_TEMPFAIL and EX_CONFIG in sysexits.h."""
DEFAULT_LIMIT: Final = 20


class _OnceCommand(click.Command):
    """Takes all words after the first ``--`` as the user's command, so that none of its options is taken for ours."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        at = args.index("--") if "--" in args else len(args)
        if extra := super().parse_args(ctx, args[:at]):
            raise click.UsageError(f"unexpected argument {extra[0]!r}; quote the schedule, and put -- before COMMAND")
        ctx.params["command"] = args[at + 1 :]
        return []

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return ["NAME [OPTIONS] -- COMMAND [ARGUMENTS]"]


class _StderrHandler(logging.Handler):
    """Writes to stderr without a buffer, so that a closed pipe cannot change the exit code."""

    def emit(self, record: logging.LogRecord) -> None:
        # If the caller has closed stderr, its number may belong to another file.
        if sys.__stderr__ is not None:
            with suppress(OSError):
                os.write(2, f"cronstable once: {record.getMessage()}\n".encode(errors="backslashreplace"))


def _parse_time(context: click.Context, parameter: click.Parameter, text: str | None) -> datetime | None:
    try:
        return None if text is None else datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} is not a time such as 2027-03-01T02:00 or 2027-03-01T01:00:00Z") from None


@click.command("once", cls=_OnceCommand, context_settings={"allow_extra_args": True})
@click.argument("name", required=False)
@click.option(
    "-c", "--config", metavar="PATH", default="/etc/cronstable.d", show_default=True, help="Has the `state` section."
)
@click.option("--schedule", metavar="CRON", help="The schedule on which this command is called.")
@click.option("--scheduled-at", metavar="TIME", callback=_parse_time, help="The scheduled time, in ISO 8601.")
@click.option("--timezone", metavar="ZONE", help="The zone of the schedule.  [default: CRON_TZ, TZ or the host's]")
@click.option(
    "--tolerance",
    metavar="LENGTH",
    default=f"{DEFAULT_TOLERANCE:g}",
    show_default=True,
    help="How late a call may be, in seconds or such as 1h.",
)
@click.option("--no-overlap", is_flag=True, help="Skip the time while an earlier run is active on any server.")
@click.option("--run-anyway", is_flag=True, help="Run if the store cannot be used. Every server may then do so.")
@click.option("--list", "is_listing", is_flag=True, help="List the times of NAME, or the latest time of each job.")
@click.option("--limit", type=click.IntRange(1), metavar="N", help=f"Times per job.  [default: {DEFAULT_LIMIT}]")
@click.option("--json", "as_json", is_flag=True, help="List as JSON.")
def once_command(
    name: str | None, config: str, command: list[str], is_listing: bool, limit: int | None, as_json: bool, **call: Any
) -> int:
    """Run COMMAND on only one of the servers that make this call for the same scheduled time.

    \b
    cronstable once invoices --schedule '30 2 * * *' -- /usr/local/bin/send-invoices
    cronstable once invoices --list

    The winner exits as COMMAND does. The others print nothing and exit with 0. If nothing can run, the exit code is 75
    for a store that cannot be used, 78 for a wrong configuration or time or for the retry of a failed time, and 2 for
    wrong usage.
    """
    if is_listing:
        if command:
            raise click.UsageError("--list takes no command")
        with _report_wrong_usage():
            name = None if name is None else normalize_name(name)
        return _report_refusal("", lambda: _list(ConfiguredStore(config), name, limit, as_json))
    if as_json or limit:
        raise click.UsageError("--json and --limit need --list")
    if name is None or not command:
        raise click.UsageError('write a name, a schedule and a command: NAME --schedule "0 2 * * *" -- COMMAND')
    with _report_wrong_usage():
        name = normalize_name(name)
        try:
            request = build_request(name, **call)
        except ValueError as error:
            _leave_refusal(config, name, str(error), None)
            raise
    # Garbage collection would take a quarter of a loser's CPU time, most of it at the exit.
    gc.disable()
    atexit.register(gc.freeze)
    return _report_refusal(f"{name} was not started: ", lambda: _run(request, config, command))


@contextmanager
def _report_wrong_usage() -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise click.UsageError(str(error)) from None


def _report_refusal(effect: str, action: Callable[[], int]) -> int:
    """Return the exit code of ``action``. If it is refused, print ``effect`` and the cause."""
    _route_messages()
    try:
        return action()
    except StoreUnavailable as error:
        log.error("%sthe store cannot be used: %s", effect, error)
        return UNAVAILABLE
    except (InvalidSettings, CallRefused) as error:
        log.error("%s%s", effect, error)
        return REFUSED


def _route_messages() -> None:
    """Print this plugin's warnings, and none of a library's. Cron mails all output."""
    logging.captureWarnings(True)
    logging.getLogger().addHandler(logging.NullHandler())
    log.addHandler(_StderrHandler())


def _leave_refusal(config: str, name: str, detail: str, request: Request | None) -> None:
    """Record a call that ends before its claim, if the configuration and the store allow it."""

    async def record(configured: ConfiguredStore) -> None:
        caller, at = identify_caller(configured), None
        with suppress(CallRefused):
            at = None if request is None else request.find_occurrence(caller.called_at).at
        unheard = logging.Logger(log.name, logging.CRITICAL)  # only a winner reports the store's warnings
        async with aclosing(Documents(configured, unheard)) as documents:
            await record_refusal(documents, name, caller, detail, at)

    with suppress(InvalidSettings):
        anyio.run(record, ConfiguredStore(config))


def _list(configured: ConfiguredStore, name: str | None, limit: int | None, as_json: bool) -> int:
    count = limit or (DEFAULT_LIMIT if name else 1)

    async def read() -> list[Row]:
        async with aclosing(Documents(configured, log)) as documents:
            return await read_rows(documents, name, configured.clock.now().wall, count)

    rows = anyio.run(read)
    if as_json:
        click.echo(msgspec.json.encode({"runs": rows}))
    else:
        click.echo(format_table(rows) if rows else f"the store has no record of {name or 'any job'}")
    return 0


def _run(request: Request, config: str, command: Sequence[str]) -> int:
    descriptors = child.list_inherited_descriptors()
    try:
        # A server that lacks the program leaves the occurrence to the others.
        path = child.find_program(command[0])
    except OSError as error:
        _leave_refusal(config, request.name, f"the program cannot start: {error.strerror}", request)
        return _report_failed_start(command, error)
    configured = ConfiguredStore(config)
    call, signals = Call(request, configured), child.Signals()
    call.decision.add_done_callback(lambda _: signals.wake())
    call.start()
    received: list[int] = []
    while not received and not call.decision.done():
        received = signals.wait(None)
    if not received and call.decision.result() is None:
        return 0
    gc.enable()
    # A loser does not pay for importing psutil.

    with closing(child.GroupProbe()) as probe:
        supervisor = Supervisor(signals, probe, configured.clock)
        if received := received or signals.wait(0):
            code, result = -received[0], INTERRUPTED
        else:
            run = call.decision.result()
            assert run is not None
            try:
                process = child.spawn(path, command, _build_environment(run), descriptors)
            except OSError as error:
                code, result = _report_failed_start(command, error), Result(Outcome.NOT_STARTED, error.strerror)
            else:
                code = supervisor.wait(process)
                result = _to_result(code)
    call.finish(result).result()
    return child.pass_on_end(code)


def _report_failed_start(command: Sequence[str], error: OSError) -> int:
    log.error("%s: %s", command[0], error.strerror)
    return child.to_exit_code(error)


def _build_environment(run: Run) -> dict[str, str]:
    environment = child.read_environment() | {
        "CRONSTABLE_JOB_NAME": run.name,
        "CRONSTABLE_SCHEDULED_AT": format_time(run.scheduled_at.timestamp()),
        "CRONSTABLE_OCCURRENCE_ID": run.occurrence_id,
        "CRONSTABLE_ATTEMPT": "0",
        "CRONSTABLE_RUN_ID": run.run_id,
        "CRONSTABLE_NODE": run.node,
        "CRONSTABLE_CATCHUP": "0",
        "CRONSTABLE_FENCE": str(run.fence),
    }
    if run.fence is None:
        del environment["CRONSTABLE_FENCE"]
    return environment


def _to_result(code: int) -> Result:
    if code == 0:
        return Result(Outcome.SUCCESS, exit_code=0)
    detail = f"exit code {code}" if code > 0 else f"signal {-code} ({signal.strsignal(-code)})"
    return Result(Outcome.FAILURE, detail, code)
