"""Explains the keys that no installed schema has."""

from collections.abc import Sequence
from dataclasses import replace
from enum import Enum, auto
from typing import assert_never

from cronstable.config.calendars import SECTION as CALENDARS
from cronstable.config.document import Map
from cronstable.config.problems import classify
from cronstable.config.schema import ComposedSchema
from cronstable.config.validation.foreign_keys import explain_foreign_key
from cronstable.config.validation.messages import quote
from cronstable.model.finding import KeyPath, Problem, ProblemKind
from cronstable.model.job import Json
from cronstable.plugin.factories import explain_missing_schema
from cronstable.plugin.hints import CALENDAR_SOURCE, INSTALL_WITH, PATHS
from cronstable.plugin.manager import KEY, Plugins


class _Cause(Enum):
    """Why a key was refused."""

    RUNNER_IN_DEFAULTS = auto()
    """A runner stands in a section of defaults."""
    JOB_KEY_IN_DEFAULTS = auto()
    """An installed plugin has the key, but only for a single job."""
    JOB_KEY_TOO_DEEP = auto()
    """A key of the job stands inside its schedule or its runner."""
    NOTIFIER_WITHOUT_SCHEMA = auto()
    """The key names an installed notifier that has no schema."""
    MISSING_CALENDAR_SOURCE = auto()
    """The key stands in a calendar, and the plugin for its source is missing or cannot be used."""
    MISSING_PLUGIN = auto()
    """The key belongs to a plugin of this project, which is missing or cannot be used."""
    OTHER_PROJECT = auto()
    """The key belongs to cronstable 1.x. A missing plugin may have it too."""
    ALREADY_EXPLAINED = auto()
    """The problem is not an unknown key, or it has a hint already."""
    UNKNOWN = auto()
    """No other cause applies. A missing plugin may have the key."""


def add_plugin_hint(problem: Problem, plugins: Plugins, composed: ComposedSchema) -> Problem:
    """Explain an unknown key that is misplaced, is another project's, or lacks its plugin.

    Except for ``ALREADY_EXPLAINED`` and ``UNKNOWN``, the result does not list the allowed keys.
    """
    path = problem.path
    match cause := _find_cause(problem, plugins, composed):
        case _Cause.RUNNER_IN_DEFAULTS:
            hint = "move it into each job; a YAML anchor and `<<` can share its keys"
            return Problem(path, f"a runner cannot be set in `{path[0]}`", hint=hint)
        case _Cause.JOB_KEY_IN_DEFAULTS:
            return Problem(path, f"`{path[-1]}` cannot be set in `{path[0]}`", hint="move it into each job")
        case _Cause.JOB_KEY_TOO_DEEP:
            return replace(problem, allowed=(), hint=f"it is a key of the job, so write it beside `{path[2]}`")
        case _Cause.NOTIFIER_WITHOUT_SCHEMA:
            return Problem(path, explain_missing_schema(plugins, str(path[-1])) or problem.message)
        case _Cause.MISSING_CALENDAR_SOURCE:
            return replace(problem, allowed=(), hint=_explain_missing_source(path, plugins))
        case _Cause.MISSING_PLUGIN:
            return replace(problem, allowed=(), hint=plugins.explain_missing(KEY, composed.to_dotted_path(path)))
        case _Cause.OTHER_PROJECT:
            foreign = explain_foreign_key(path)
            missing = plugins.explain_missing(KEY, composed.to_dotted_path(path))
            return replace(problem, allowed=(), hint=f"{missing}; otherwise, {foreign}" if missing else foreign)
        case _Cause.ALREADY_EXPLAINED:
            return problem
        case _Cause.UNKNOWN:
            return replace(problem, hint=plugins.explain_missing(KEY, composed.to_dotted_path(path)))
        case _:
            assert_never(cause)


def _find_cause(problem: Problem, plugins: Plugins, composed: ComposedSchema) -> _Cause:
    """Return the first cause that applies."""
    path = problem.path
    if len(path) == 2 and composed.is_in_defaults(path) and path[1] in plugins.runners:
        return _Cause.RUNNER_IN_DEFAULTS
    if classify(problem).kind is not ProblemKind.UNKNOWN_KEY:
        return _Cause.ALREADY_EXPLAINED
    if _is_job_key_too_deep(path, plugins):
        return _Cause.JOB_KEY_TOO_DEEP
    match path:
        case (*_, "report", str(notifier)) if explain_missing_schema(plugins, notifier):
            return _Cause.NOTIFIER_WITHOUT_SCHEMA
    is_in_calendar = len(path) == 3 and path[0] == CALENDARS
    if is_in_calendar and _explain_missing_source(path, plugins):
        return _Cause.MISSING_CALENDAR_SOURCE
    dotted = composed.to_dotted_path(path)
    if dotted in PATHS:
        return _Cause.JOB_KEY_IN_DEFAULTS if dotted in composed.owners else _Cause.MISSING_PLUGIN
    if explain_foreign_key(path) is not None:
        return _Cause.OTHER_PROJECT
    return _Cause.UNKNOWN if problem.hint is None else _Cause.ALREADY_EXPLAINED


def _is_job_key_too_deep(path: KeyPath, plugins: Plugins) -> bool:
    match path:
        case (_, _, "schedule", *_, "except" | "onlyOn" | "timezone"):
            return True
        case ("jobs", _, str(runner), "environment" | "executionTimeout" | "params" | "schedule" | "timezone"):
            return runner in plugins.runners
    return False


def _explain_missing_source(path: KeyPath, plugins: Plugins) -> str | None:
    name = str(path[2]) if plugins.calendar_sources else "dates"
    return plugins.explain_missing(CALENDAR_SOURCE, name)


def name_plugin_user(problem: Problem, jobs: Sequence[Json]) -> Problem:
    """Add the job's name to a problem that says which plugin the job needs."""
    if INSTALL_WITH not in (problem.hint or "") or problem.path[:1] != ("jobs",):
        return problem
    job = jobs[int(problem.path[1])]
    name = job.get("name") if isinstance(job, Map) else None
    return replace(problem, message=f"{problem.message} in job {quote(name)}") if isinstance(name, str) else problem
