"""Parses and checks the sections that send messages: reporters, check-ins, the heartbeat and statsd."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from cronstable.config.model import prefix_paths
from cronstable.config.schema import fill_defaults
from cronstable.config.validation.conversion import Rule
from cronstable.config.validation.secrets import check_secrets
from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import Json
from cronstable.plugin.descriptors import NotifierBackend
from cronstable.plugin.errors import InvalidSettings
from cronstable.plugin.manager import Plugins

ADDRESS_KEYS: Final = ("url", "dsn")
"""The secrets that say where a section sends its messages. An empty one switches the section off."""
STATSD_SEPARATORS: Final = re.compile(r"[:|\r\n]")

_NO_SOURCE: Final = "has no source"
_EMPTY: Final = (_NO_SOURCE, "is empty")
_UNSET: Final = "is not set"


def parse_notifier_settings(backend: NotifierBackend, section: Mapping[str, Json]) -> object:
    """Parse a reporter's section into the settings for its factory. Return None if it has no destination.

    Raises ``InvalidSettings``. A faulty plugin may raise any other exception.
    """
    filled = fill_defaults(backend.schema or {}, section)
    return backend.parse(filled) if backend.parse is not None else filled


def check_destination(
    section: Mapping[str, Json], rule: Rule, path: KeyPath, environ: Mapping[str, str], watched: dict[str, None]
) -> tuple[bool, list[Problem]]:
    """Check the secrets of a section that sends messages. Return whether it has an address, and its problems.

    An empty address is only an advisory, because a missing way to notify people must not stop the jobs.
    """
    problems = check_secrets(dict(section), rule, path, environ, watched)
    for problem in problems:
        key = problem.path[len(path)]
        if key in ADDRESS_KEYS and problem.message.endswith((*_EMPTY, _UNSET)):
            hint = f"fill in `{key}`, or remove `{path[-1]}`"
            advisory = Problem(problem.path, f"`{path[-1]}` is off: {problem.message}", Severity.ADVISORY, hint=hint)
            return False, [] if problem.message.endswith(_NO_SOURCE) else [advisory]
    return True, problems


def _excuse_password(mail: Mapping[str, Json], problems: list[Problem]) -> Iterator[Problem]:
    """Filter the problems of a mail password. It may be empty, and it is not needed without an address."""
    if not (mail.get("from") and mail.get("to")):
        return
    for problem in problems:
        if not problem.message.endswith(_EMPTY):
            yield problem
        elif mail.get("username"):
            message = f"mail is sent without a login: {problem.message}"
            yield Problem(problem.path, message, Severity.ADVISORY, hint="fill in `password`, or remove `username`")


def check_statsd(section: Json) -> Iterator[Problem]:
    """Check the prefix of a ``statsd`` section. The schema sees it only before variables are expanded."""
    prefix = section.get("prefix") if isinstance(section, Mapping) else None
    if not isinstance(prefix, str):
        return
    if STATSD_SEPARATORS.search(prefix):
        message = "has `:`, `|` or a line break, which separate metrics; `_` is sent instead"
    elif not re.fullmatch(r"[\w,=-]+(\.[\w,=-]+)*", prefix, re.ASCII):
        message = "has an empty part or a character that statsd servers drop or replace"
    else:
        return
    usable = ".".join(filter(None, re.sub(r"[^A-Za-z0-9.-]+", "_", prefix.strip()).split("."))) or "cron"
    yield Problem(("statsd", "prefix"), message, Severity.ADVISORY, hint=f"write `prefix: {usable}`")


def check_reporters(
    hook: Mapping[str, Json],
    rule: Rule,
    key: str,
    plugins: Plugins,
    environ: Mapping[str, str],
    watched: dict[str, None],
) -> Iterator[Problem]:
    """Yield the problems of the secrets and reporters in the section ``key``, which passed the schema."""
    yield from check_secrets({**hook, "report": None}, rule, (key,), environ, watched)
    path, report = (key, "report"), hook.get("report")
    for name, section in report.items() if isinstance(report, Mapping) else ():
        section_rule = rule.props["report"].get_child(name)
        if section_rule is None or not isinstance(section, Mapping):
            continue
        has_address, problems = check_destination(section, section_rule, (*path, name), environ, watched)
        yield from _excuse_password(section, problems) if name == "mail" else problems
        provided = plugins.notifiers.get(name)
        if provided is None or not has_address:
            continue
        try:
            parse_notifier_settings(provided.descriptor, section)
        except InvalidSettings as error:
            yield from prefix_paths((*path, name), error.problems)
        except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
            # Omit the error's text, which may quote a secret.
            yield Problem((*path, name), f"plugin {provided.plugin} failed on this section: {type(error).__name__}")
