"""The options ``-p`` and ``--param-from`` of the commands that start runs."""

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, cast

import click

from cronstable.config.validation.params import InvalidParams, accept_values
from cronstable.model.job import JobOptions, Json
from cronstable.model.runs import Params
from cronstable.system.text_files import MAX_SMALL_FILE_BYTES, read_secret_file, read_stream
from cronstable_daemon.cli.remote.client import NodeError, to_rows
from cronstable_daemon.cli.terminal import sanitize
from cronstable_daemon.http_api.jobs import JobJson

SOURCES: Final = "file:PATH, env:VARIABLE, stdin or prompt"


def _parse_params(context: click.Context, option: click.Parameter, texts: Sequence[str]) -> dict[str, str]:
    params: dict[str, str] = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not (name and equals):
            raise click.BadParameter(f"{text!r} is not NAME=VALUE (hint: -p REGION=us)")
        if params.setdefault(name, value) != value:
            raise click.BadParameter(f"{name!r} is given twice")
    return params


def _parse_sources(context: click.Context, option: click.Parameter, texts: Sequence[str]) -> dict[str, str]:
    sources: dict[str, str] = {}
    for text in texts:
        name, _, source = text.partition("=")
        kind, _, place = source.partition(":")
        is_source = bool(place) if kind in ("file", "env") else source in ("stdin", "prompt")
        if not (name and is_source):
            # The text may be the secret itself.
            raise click.BadParameter(f"write NAME=SOURCE, where SOURCE is {SOURCES} (hint: --param-from OTP=prompt)")
        if sources.setdefault(name, source) != source:
            raise click.BadParameter(f"{name!r} is given twice")
    if list(sources.values()).count("stdin") > 1:
        raise click.BadParameter("only one parameter can come from stdin; use files or variables for the others")
    return sources


def param_options[F: Callable[..., object]](command: F) -> F:
    """Give a command the arguments ``params`` and ``sources``, which it passes to ``read_params``."""
    command = click.option(
        "--param-from",
        "sources",
        metavar="NAME=SOURCE",
        multiple=True,
        callback=_parse_sources,
        help=f"Read a parameter from {SOURCES}, which keeps a secret out of the process list. May be repeated.",
    )(command)
    return click.option(
        "-p",
        "--param",
        "params",
        metavar="NAME=VALUE",
        multiple=True,
        callback=_parse_params,
        help="Set a parameter that the job declares. May be repeated.",
    )(command)


def read_params(entry: JobJson, given: Mapping[str, str], sources: Mapping[str, str]) -> dict[str, str]:
    """Return the values of both options for the job's ``entry``, and warn of a secret among the arguments."""
    return read_values(read_param_options(entry), given, sources, partial(check_params, entry))


def read_values(
    options: JobOptions, given: Mapping[str, str], sources: Mapping[str, str], check: Callable[[dict[str, str]], object]
) -> dict[str, str]:
    """Return the values of ``-p`` and ``--param-from``. ``check`` raises if the job refuses some values."""
    if twice := given.keys() & sources.keys():
        raise click.UsageError(f"{min(twice)!r} is given twice, with -p and with --param-from")
    # Nobody should type a secret for a command that is wrong anyway.
    check({**given, **{name: "" for name in sources if name not in options.params}})
    for name in (name for name in options.secret_params if given.get(name)):
        click.echo(
            f"cronstable: warning: {name} is secret, but -p shows it to other users in the process list; "
            f"use --param-from {name}=SOURCE, with {SOURCES}",
            err=True,
        )
    return {**given, **{name: _read_value(name, source) for name, source in sources.items()}}


def _read_value(name: str, source: str) -> str:
    kind, _, place = source.partition(":")
    has_terminal = sys.stdin is not None and sys.stdin.isatty()
    if kind == "prompt" and not has_terminal:
        raise click.ClickException(f"there is no terminal to ask for {name}; use --param-from {name}=stdin")
    try:
        if kind == "file":
            value = read_secret_file(os.path.expanduser(place))
        elif kind == "env":
            value = os.environ.get(place, "")
        elif has_terminal:
            value = click.prompt(name, hide_input=True, err=True)
        else:
            value = read_stream(sys.stdin.buffer, MAX_SMALL_FILE_BYTES).strip() if sys.stdin is not None else ""
    except OSError as error:
        raise click.ClickException(f"{name} cannot be read from {sanitize(source)}: {error.strerror}") from None
    if not value:
        # The run would otherwise start without its secret.
        state = "unset or empty" if kind == "env" else "empty"
        raise click.ClickException(f"{name} has no value: {sanitize(source)} is {state}")
    return value


def read_param_options(entry: JobJson) -> JobOptions:
    """Return options that declare the parameters of a job's ``entry``."""
    params = {str(param.get("name")): param for param in to_rows(entry.get("params"))}
    return JobOptions(raw={"params": cast("Json", params)})


def check_params(entry: JobJson, given: Mapping[str, str]) -> Params:
    """Return the values that differ from the defaults in the job's ``entry``, or raise ``NodeError``.

    The node cannot be left to check them, because a job without parameters ignores them.
    """
    try:
        return accept_values(read_param_options(entry), given)
    except InvalidParams as error:
        raise NodeError(sanitize(error)) from None
