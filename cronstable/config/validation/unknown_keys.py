"""Explains the keys that no installed schema has."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cronstable.config.calendars import SECTION as CALENDARS
from cronstable.config.document import Map
from cronstable.config.schema import ComposedSchema
from cronstable.config.validation.foreign_keys import explain_foreign_key
from cronstable.config.validation.messages import UNKNOWN_KEY, quote
from cronstable.model.finding import Problem
from cronstable.model.job import Json
from cronstable.plugin.factories import explain_missing_schema
from cronstable.plugin.hints import CALENDAR_SOURCE, INSTALL_WITH, YIELDING_KEYS
from cronstable.plugin.manager import KEY, Plugins


def add_plugin_hint(problem: Problem, plugins: Plugins, composed: ComposedSchema, *, has_calendars: bool) -> Problem:
    """Explain an unknown key that is a misplaced runner, is another project's, or lacks its plugin."""
    if len(problem.path) == 2 and composed.is_in_defaults(problem.path) and problem.path[1] in plugins.runners:
        hint = "move it into each job; a YAML anchor and `<<` can share its keys"
        return Problem(problem.path, f"a runner cannot be set in `{problem.path[0]}`", hint=hint)
    if not problem.message.startswith(UNKNOWN_KEY):
        return problem
    if problem.path[2:3] == ("schedule",) and problem.path[-1] in ("except", "timezone"):
        return replace(problem, allowed=(), hint="it is a key of the job, so write it beside `schedule`")
    match problem.path:
        case ("jobs", _, str(runner), "environment" | "executionTimeout" | "params" | "schedule" | "timezone") if (
            runner in plugins.runners
        ):
            return replace(problem, allowed=(), hint=f"it is a key of the job, so write it beside `{runner}`")
        case (*_, "report", str(notifier)) if why := explain_missing_schema(plugins, notifier):
            return Problem(problem.path, why)
    if len(problem.path) == 3 and problem.path[0] == CALENDARS and has_calendars:
        name = str(problem.path[2]) if plugins.calendar_sources else "dates"
        if missing := plugins.explain_missing(CALENDAR_SOURCE, name):
            return replace(problem, allowed=(), hint=missing)
    dotted = composed.to_dotted_path(problem.path)
    if dotted in composed.owners and dotted in YIELDING_KEYS:
        message = f"`{problem.path[-1]}` cannot be set in `{problem.path[0]}`"
        return Problem(problem.path, message, hint="move it into each job")
    if dotted in YIELDING_KEYS:
        return replace(problem, allowed=(), hint=plugins.explain_missing(KEY, dotted))
    foreign = explain_foreign_key(problem.path)
    if foreign is None and problem.hint is not None:
        return problem
    missing = plugins.explain_missing(KEY, dotted)
    if foreign is None:
        return replace(problem, hint=missing)
    return replace(problem, allowed=(), hint=f"{missing}; otherwise, {foreign}" if missing else foreign)


def name_plugin_user(problem: Problem, jobs: Sequence[Json]) -> Problem:
    """Add the job's name to a problem that says which plugin the job needs."""
    if INSTALL_WITH not in (problem.hint or "") or problem.path[:1] != ("jobs",):
        return problem
    job = jobs[int(problem.path[1])]
    name = job.get("name") if isinstance(job, Map) else None
    return replace(problem, message=f"{problem.message} in job {quote(name)}") if isinstance(name, str) else problem
