"""The commands ``mute`` and ``unmute``. They select jobs and print their answers as ``pause`` and ``resume`` do."""

from collections.abc import Sequence
from typing import Final

import click

from cronstable.model.job import Json
from cronstable_daemon.cli.remote import control
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, to_object
from cronstable_daemon.cli.remote.node_options import EPILOG, node_options, reason_option, tag_option
from cronstable_daemon.cli.terminal import format_time
from cronstable_daemon.http_api.actions import MutedJson
from cronstable_daemon.http_api.field_refusals import MAX_PAUSE_SECONDS
from cronstable_daemon.http_api.refusal_codes import Code

_BAD_LENGTH: Final = (
    f"a mute must end within the next {MAX_PAUSE_SECONDS // 86_400}d; for longer, set `alert: {{enabled: false}}`"
)
_strict_option = click.option("--strict", is_flag=True, help="Exit with 1 unless each node that is up has confirmed.")


@click.command("mute", epilog=EPILOG)
@control.jobs_argument
@node_options
@control.all_option
@tag_option
@click.option("--for", "length", metavar="LENGTH", help="The length of the mute, such as 90s, 1h30m or 2d.")
@click.option("--until", metavar="T", help="The end of the mute: a time of day, or a date and time.")
@click.option("--note", "--reason", "note", metavar="TEXT", help="A reason to show with the mute.")
@click.option("-y", "--yes", is_flag=True, help="Ask no question. With --all: replace the jobs' own mutes too.")
@_strict_option
@control.json_option
def mute_command(
    jobs: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    is_all: bool,
    length: str | None,
    until: str | None,
    note: str | None,
    yes: bool,
    strict: bool,
    as_json: bool,
) -> int:
    """Send no message about the failures of each JOB for a while. The jobs still run.

    JOB is a name, or a pattern with * and ?. When the mute ends, you get a message about each job that is still
    failing or to repair. The command waits for all nodes, and names those that may still send messages.

    A mute takes the place of a job's earlier one. If that would last longer, a warning names it, and a terminal asks.
    With --all, a job keeps its own mute.

    A mute lasts one hour by default and at most 30 days. T is in the job's time zone, and 23:00 means the next 23:00.
    For several jobs, give T an offset, as in 23:00Z.

    \b
    cronstable mute 'report-*' sync --for 2h --reason 'database upgrade'
    cronstable mute --tag shop --until 06:00Z --strict

    Exit code: 0 on success, 1 if the request fails or a job is unknown, 2 for wrong usage.
    """
    body: dict[str, Json] = {} if note is None else {"note": note}
    body |= control.read_length(length, until)
    selection = control.select(node, jobs, tags, is_all)
    end, zone = control.read_end(node, jobs, selection, until)
    response, accepted = _send(node, "mute", jobs, selection, body | end, yes=yes)
    muted_until = format_time(to_object(response.get("muted")).get("until"), zone)
    text = f"muted {_name_jobs(jobs, selection, response)} until {muted_until}{control.name_default(length, until)}"
    control.show_answer(response, as_json, text)
    control.show_others(response, "mute", accepted)
    return control.choose_exit_code(response, strict=strict)


@click.command("unmute", epilog=EPILOG)
@control.jobs_argument
@node_options
@reason_option
@control.all_option
@tag_option
@click.option("-y", "--yes", is_flag=True, help="With --all: end the jobs' own mutes too, without a question.")
@_strict_option
@control.json_option
def unmute_command(
    jobs: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    is_all: bool,
    yes: bool,
    strict: bool,
    as_json: bool,
) -> int:
    """End the mute of each JOB. You then get a message about each one that is still failing or to repair.

    JOB is a name, or a pattern with * and ?. After `mute --all`, --all ends only that mute, and each job keeps its own
    mute. Otherwise --all ends every mute.

    It does not end the mute of a maintenance window. To end one early, edit it in the files.

    \b
    cronstable unmute 'report-*' sync
    cronstable unmute --all

    Exit code: 0 even if a job was not muted, 1 if the request fails or a job is unknown, 2 for wrong usage.
    """
    selection = control.select(node, jobs, tags, is_all)
    response, accepted = _send(node, "unmute", jobs, selection, {}, yes=yes or not is_all)
    text = f"unmuted {_name_jobs(jobs, selection, response)}"
    if response.get("in_maintenance"):
        text += ", apart from the maintenance window"
    elif not selection and not response.get("count"):
        text = f"{jobs[0]} was not muted"
    control.show_answer(response, as_json, text)
    control.show_others(response, "unmute", accepted)
    return control.choose_exit_code(response, strict=strict)


def _send(
    node: NodeClient, verb: str, jobs: Sequence[str], selection: dict[str, Json], body: dict[str, Json], *, yes: bool
) -> tuple[MutedJson, str | None]:
    """Send the command. A single job has no route of its own."""
    try:
        return control.send(node, MutedJson, verb, jobs, selection or {"jobs": [*jobs]}, body, yes=yes)
    except ErrorResponse as error:
        if error.refusal.code in (Code.BAD_PAUSE_LENGTH, Code.BAD_PAUSE_END):
            raise NodeError(_BAD_LENGTH) from None
        raise


def _name_jobs(jobs: Sequence[str], selection: dict[str, Json], response: MutedJson) -> str:
    return control.name_jobs(jobs, response) if selection else jobs[0]
