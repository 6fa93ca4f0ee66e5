"""Parses and checks the sections that send messages: those of reporters, observers and the heartbeat."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from cronstable.config.bound_secrets import remove_binding
from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.config.problems import MachineProblem, classify, prefix_paths
from cronstable.config.schema import fill_defaults
from cronstable.config.validation.conversion import Rule
from cronstable.config.validation.secrets import check_secrets
from cronstable.model.finding import KeyPath, Problem, ProblemKind, Severity
from cronstable.model.job import MASK_KEY, Json
from cronstable.plugin.descriptors import NotifierBackend, ObserverProvider
from cronstable.plugin.errors import NotDelivered
from cronstable.plugin.manager import Plugins, Provided

ADDRESS_KEYS: Final = ("url", "dsn")
"""The secrets that say where a section sends its messages. An empty one switches the section off."""

_EMPTY: Final = (ProblemKind.SECRET_WITHOUT_SOURCE, ProblemKind.EMPTY_SECRET)


def owns_mask_key(backend: NotifierBackend) -> bool:
    """Return True if a notifier has a key of its own with the name of the host's ``maskSecrets``."""
    return MASK_KEY in (backend.schema or {}).get("properties", {})


def parse_notifier_settings(backend: NotifierBackend, section: Mapping[str, Json]) -> object:
    """Parse a reporter's section into the settings for its factory. Return None if it has no destination.

    Only the result of ``prepare_to_send`` gives settings that may be sent.
    Raises ``InvalidSettings``. A faulty plugin may raise any other exception.
    """
    if not owns_mask_key(backend):
        section = {key: value for key, value in section.items() if key != MASK_KEY}
    filled = fill_defaults(backend.schema or {}, remove_binding(section))
    return backend.parse(filled) if backend.parse is not None else filled


def parse_to_send(backend: NotifierBackend, allowed: Mapping[str, Json]) -> object:
    """Parse the result of ``prepare_to_send``. Without its secrets, a section may seem to be off."""
    if (settings := parse_notifier_settings(backend, allowed)) is None:
        raise NotDelivered("the inherited secrets were written for another host, and this host has none")
    return settings


def check_destination(
    section: Mapping[str, Json], rule: Rule, path: KeyPath, environ: Mapping[str, str], watched: dict[str, None]
) -> tuple[bool, list[Problem]]:
    """Check the secrets of a section that sends messages. Return whether it has an address, and its problems.

    An empty address is only an advisory, because a missing way to notify people must not stop the jobs.
    """
    problems = check_secrets(dict(section), rule, path, environ, watched)
    for problem in problems:
        key = problem.path[len(path)]
        kind = classify(problem).kind
        if key in ADDRESS_KEYS and kind in (*_EMPTY, ProblemKind.UNSET_SECRET):
            hint = f"fill in `{key}`, or remove `{path[-1]}`"
            message = f"`{path[-1]}` is off: {problem.message}"
            advisory = replace(problem, message=message, severity=Severity.ADVISORY, allowed=(), hint=hint)
            return False, [] if kind is ProblemKind.SECRET_WITHOUT_SOURCE else [advisory]
    return True, problems


def check_observer(
    provided: Provided[ObserverProvider], value: Json, rule: Rule, environ: Mapping[str, str], watched: dict[str, None]
) -> Iterator[Problem]:
    """Yield the problems of the job key that configures an observer. Its value passed the schema."""
    provider = provided.descriptor
    path = (provider.key,)
    if isinstance(value, Mapping):
        yield from check_destination(value, rule, path, environ, watched)[1]
    try:
        yield from prefix_paths(path, provider.check(value)) if provider.check is not None else ()
    except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
        yield from describe_plugin_failure(path, provided.plugin, error)


def _review_secrets(backend: NotifierBackend, section: Mapping[str, Json], problems: list[Problem]) -> list[Problem]:
    review = backend.review_secret
    if review is None:
        return problems
    return list(filter(None, (review(section, problem, classify(problem).kind in _EMPTY) for problem in problems)))


def check_reporters(
    hook: Mapping[str, Json],
    rule: Rule,
    key: str,
    plugins: Plugins,
    environ: Mapping[str, str],
    watched: dict[str, None],
    *,
    offline: bool,
) -> Iterator[Problem]:
    """Yield the problems of the secrets and reporters in the section ``key``, which passed the schema."""
    yield from check_secrets({**hook, "report": None}, rule, (key,), environ, watched)
    path, report = (key, "report"), hook.get("report")
    if not isinstance(report, Mapping):
        return
    for name, section in report.items():
        section_rule = rule.props["report"].get_child(name)
        if section_rule is None or not isinstance(section, Mapping):
            continue
        has_address, problems = check_destination(section, section_rule, (*path, name), environ, watched)
        has_address |= offline and any(isinstance(problem, MachineProblem) for problem in problems)
        provided = plugins.notifiers.get(name)
        if provided is None:
            yield from problems
            continue
        try:
            yield from _review_secrets(provided.descriptor, remove_binding(section), problems)
            settings = parse_notifier_settings(provided.descriptor, section) if has_address else None
            if settings is not None and provided.descriptor.check is not None:
                yield from prefix_paths((*path, name), provided.descriptor.check(settings))
        except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
            yield from describe_plugin_failure((*path, name), provided.plugin, error)
