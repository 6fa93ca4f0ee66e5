"""Parses the daemon's options and dispatches subcommands."""

import argparse
import atexit
import gc
import io
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import redirect_stdout
from typing import Final, NoReturn
lazy import logging
lazy import socket

from cronstable_daemon.cli.registry import COMMANDS, COMPLETE_VARIABLE, DEFAULT_CONFIG, FAILED, OK, QUERIES, USAGE, Task
from cronstable_daemon.start.refusal import print_refusal
from cronstable_daemon.system.signals import handle_early_signals
lazy from cronstable import __version__
lazy from cronstable.config.format import summarize_skips
lazy from cronstable.config.plugin_uses import import_used
lazy from cronstable.cron.lengths import parse_seconds
lazy from cronstable.model.printable import format_count
lazy from cronstable.plugin.bugs import TRACEBACK_LOG
lazy from cronstable_daemon.cli.completion import complete
lazy from cronstable_daemon.cli.loading import load_once
lazy from cronstable_daemon.cli.plugin_commands import list_plugin_commands
lazy from cronstable_daemon.cli.subcommand import invoke
lazy from cronstable_daemon.lifecycle.json_log import JsonLog
lazy from cronstable_daemon.loading.loaders import print_findings

LOG_FORMATS: Final = ("text", "json")
LEVELS: Final = ("debug", "info", "warning", "error", "critical")
_SWITCH: Final = dict.fromkeys(("1", "true", "yes", "on"), True) | dict.fromkeys(("", "0", "false", "no", "off"), False)
_SHARED_OPTIONS: Final = ("-c", "--config", "--url", "--socket", "--token-file", "--json")
"""The options of subcommands that may also come before the subcommand's name."""
_DESCRIPTION: Final = """\
A cron daemon whose replicas agree on who runs each occurrence.

examples:
  cronstable init ~/jobs
  cronstable --validate-config -c ~/jobs
  cronstable -c ~/jobs
  cronstable status -c ~/jobs"""


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.print_usage(sys.stderr)
        self.exit(USAGE, f"cronstable: {message}\n")

    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        """Add the subcommands. Listing them imports the plugins, so it waits until the help is asked for."""
        return (
            f"{super().format_help(formatter)}\n{_format_commands()}\n\nEach command has its own --help.\n"
            "exit codes: 0 success, 1 invalid configuration or failure, 2 wrong usage\n"
        )


def _format_commands() -> str:
    """Return the help lines of the subcommands, in one paragraph per task and one for those of plugins."""
    groups: dict[str, dict[str, str]] = {task.value: {} for task in Task}
    for name, command in COMMANDS.items():
        groups[command.task.value][name] = command.help
    groups["from plugins"] = {name: command.help for name, command in sorted(list_plugin_commands().items())}
    paragraphs = []
    for heading, commands in groups.items():
        if commands:
            lines = [f"  {name:<10}  {text}" for name, text in commands.items()]
            paragraphs.append("\n".join([f"{heading}:", *lines]))
    return "\n\n".join(paragraphs)


def _build_parser() -> _Parser:
    parser = _Parser(
        prog="cronstable",
        description=_DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        usage="cronstable [OPTIONS] | cronstable COMMAND [ARGUMENTS]",
        allow_abbrev=False,
    )
    parser.add_argument("-c", "--config", metavar="PATH", help=f"file or directory (default: {DEFAULT_CONFIG})")
    parser.add_argument("-l", "--log-level", metavar="LEVEL", default="info", help=", ".join(LEVELS))
    parser.add_argument("--log-format", metavar="FORMAT", help=f"{' or '.join(LOG_FORMATS)} (or CRONSTABLE_LOG_FORMAT)")
    parser.add_argument(
        "--shutdown-grace",
        metavar="LENGTH",
        help="at shutdown, terminate runs after this time (or CRONSTABLE_SHUTDOWN_GRACE; default: wait for them)",
    )
    parser.add_argument(
        "--keep-going",
        action="store_true",
        help="run the other jobs if a job lacks a user or a secret, or a file of jobs has errors "
        "(or CRONSTABLE_KEEP_GOING=1)",
    )
    parser.add_argument("-v", "--validate-config", action="store_true", help="validate the configuration and exit")
    parser.add_argument(
        "--offline",
        action="store_true",
        help="with -v, skip and list the users, secret files and variables that only the server has",
    )
    parser.add_argument("--format", choices=("text", "json"), default="text", help="output format of findings")
    parser.add_argument("--json", action="store_const", dest="format", const="json", help="the same as --format json")
    parser.add_argument("--job-set-id", action="store_true", help="print the job-set ID and exit")
    parser.add_argument("--version", action="store_true", help="print the version and exit")
    parser.add_argument("--debug", action="store_true", help="show the tracebacks of plugins; also before a command")
    return parser


def run(arguments: Sequence[str], prepare_tls: Callable[[], None] = lambda: None) -> int:
    """Run one command line and return its exit code. ``prepare_tls`` precedes a subcommand and the daemon."""
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding.lower() != "utf-8":
        # A job's name may have characters that the locale lacks.
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        if COMPLETE_VARIABLE in os.environ:
            return complete()
        if words := _find_subcommand(arguments):
            if "--debug" in arguments[: _count_leading_options(arguments)]:
                _show_tracebacks(has_log=False)
            prepare_tls()
            return invoke(words[0], words[1:])
        parser = _build_parser()
        options = parser.parse_args(arguments)
        if options.offline and (options.job_set_id or not options.validate_config):
            parser.error("--offline works only with --validate-config, and not with --job-set-id")
        return _run_options(options, prepare_tls)
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # A reader such as head closed the pipe. Redirect stdout so that the flush at exit does not fail too.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return OK


def is_query(arguments: Sequence[str]) -> bool:
    """Return True if the command line names one of the ``QUERIES``."""
    words = _find_subcommand(arguments)
    return bool(words) and words[0] in QUERIES


def _show_tracebacks(*, has_log: bool) -> None:
    """Turn on the tracebacks of plugins. The daemon has a log for them, and other commands print them to stderr."""
    TRACEBACK_LOG.setLevel(logging.DEBUG)
    if not has_log:
        TRACEBACK_LOG.addHandler(logging.StreamHandler())
        TRACEBACK_LOG.propagate = False


def _count_leading_options(arguments: Sequence[str]) -> int:
    """Return the number of words at the start that may come before a subcommand's name."""
    at = 0
    while at < len(arguments) and arguments[at].partition("=")[0] in (*_SHARED_OPTIONS, "--debug"):
        takes_next_word = arguments[at] not in ("--json", "--debug") and "=" not in arguments[at]
        at += 2 if takes_next_word else 1
    return at


def _find_subcommand(arguments: Sequence[str]) -> list[str]:
    """Return the subcommand's name and arguments, including shared options before the name, or an empty list."""
    at = _count_leading_options(arguments)
    words = arguments[at:]
    if not words or words[0].startswith("-"):
        return []
    shared = [word for word in arguments[:at] if word != "--debug"]
    return [words[0], *shared, *words[1:]]


def _run_options(options: argparse.Namespace, prepare_tls: Callable[[], None]) -> int:
    if options.version:
        print(__version__)
        return OK
    log_format = options.log_format or os.environ.get("CRONSTABLE_LOG_FORMAT") or "text"
    if log_format not in LOG_FORMATS:
        print(f"cronstable: unknown log format {log_format!r}; one of: {', '.join(LOG_FORMATS)}", file=sys.stderr)
        return USAGE
    is_check = options.validate_config or options.job_set_id
    if options.debug:
        _show_tracebacks(has_log=not is_check)
    as_json = log_format == "json" and not is_check
    json_log = JsonLog(socket.gethostname()) if as_json else None
    if options.log_level.lower() not in LEVELS:
        print_refusal(f"unknown log level {options.log_level!r}; one of: {', '.join(LEVELS)}", json_log)
        return USAGE
    try:
        grace = _parse_grace(options.shutdown_grace or os.environ.get("CRONSTABLE_SHUTDOWN_GRACE", ""))
    except ValueError:
        source = "--shutdown-grace" if options.shutdown_grace else "CRONSTABLE_SHUTDOWN_GRACE"
        print_refusal(f"{source} must be seconds or a length such as 90s or 1h30m", json_log)
        return USAGE
    path = options.config
    if path is None:
        if not os.path.exists(DEFAULT_CONFIG):
            print_refusal(
                f"there is no {DEFAULT_CONFIG}; name a file or directory with -c, "
                "or write a starter with 'cronstable init'",
                json_log,
            )
            if not as_json:
                _build_parser().print_usage(sys.stderr)
            return FAILED
        path = DEFAULT_CONFIG
    # Loading creates little garbage. The daemon collects it once, when it has loaded.
    gc.set_threshold(1_000_000)
    if is_check:
        return _validate(path, options.format, print_id=options.job_set_id, offline=options.offline)
    switch = os.environ.get("CRONSTABLE_KEEP_GOING", "").lower()
    if switch not in _SWITCH:
        print_refusal("CRONSTABLE_KEEP_GOING must be 1 or 0", json_log)
        return USAGE
    keep_going = options.keep_going or _SWITCH[switch]
    with handle_early_signals():
        prepare_tls()
        from cronstable_daemon.start.serve import DaemonOptions, serve

        return serve(DaemonOptions(path, options.log_level.upper(), options.format, log_format, grace, keep_going))


def _validate(path: str, form: str, *, print_id: bool, offline: bool) -> int:
    """Run ``--validate-config`` or ``--job-set-id``. Only a plugin in use may import asyncio, click or rich."""
    # Skip the interpreter's final collections. They would only free memory just before the process ends.
    atexit.register(gc.freeze)
    result = load_once(path, offline=offline)
    if not print_id:
        with redirect_stdout(sys.stderr):  # A module that prints must not spoil the JSON.
            result = import_used(result, offline=offline)
    if result.config is None or not print_id:
        print_findings(result, form)
    if result.config is None:
        return FAILED
    if print_id:
        print(result.config.job_set_id)
    elif form == "text":
        skipped = summarize_skips(result.findings)
        rest = f", {skipped}" if skipped else ""
        print(f"{path}: valid, {format_count(len(result.config.jobs), 'job')}{rest}")
    return OK


def _parse_grace(text: str) -> float | None:
    """Parse a finite length of 0 or more, or raise ``ValueError``. Return None for blank text."""
    if not text.strip():
        return None
    if (seconds := parse_seconds(text)) is None or not 0 <= seconds < float("inf"):
        raise ValueError(text)
    return seconds
