"""Reads and checks the key ``after``, and gives each job without a schedule the times of its parents."""

from collections.abc import Hashable, Iterator, Mapping
from typing import Any, Final

from msgspec import Struct

from cronstable.api import Job, JobOptions, KeyPath, Problem, RuleContext, Schedule
from cronstable_flow.graph import sort_jobs
from cronstable_flow.rule import When
from cronstable_flow.wording import Speller, quote, shorten

_MAX_CYCLE_SHOWN: Final = 20


class Link(Struct, frozen=True):
    """An item of ``after``. ``path`` locates it in the child."""

    when: When
    path: KeyPath


type Links = Mapping[str, Link]
"""The parents of one job, by name."""


def read_parents(context: RuleContext) -> dict[str, Links]:
    """Return the parents of each job whose ``after`` is usable, and supply the schedules."""
    speller = Speller(context.jobs)
    written = {job.name: _read_links(context, job, speller) for job in context.jobs.values() if _has_after(job)}
    order, cycles = sort_jobs({name: links or {} for name, links in written.items()})
    for cycle in cycles:
        _report_cycle(context, cycle, written)
    usable: dict[str, Links] = {}
    for name in order:
        if (links := written[name]) is not None and _take_times(context, name, links):
            usable[name] = links
    # The error of a disabled job is only an advisory. Its children must not start as if they had no parents.
    settled = set(usable).union(*cycles)
    for name in (name for name in written if name not in settled):
        for parent, link in (written[name] or {}).items():
            if parent in written and parent not in usable and not context.jobs[parent].options.enabled:
                message = f"the disabled job {quote(parent)} has a mistake in or above its `after`"
                context.report(Problem(link.path, message, hint="correct that, or disable this job too"), name)
    return usable


def _has_after(job: Job) -> bool:
    return job.options.raw.get("after") not in (None, [])


def _list_items(after: Any) -> Iterator[tuple[str, Link]]:
    for i, item in enumerate(after if isinstance(after, list) else [after]):
        path: KeyPath = ("after", i) if isinstance(after, list) else ("after",)
        if isinstance(item, str):
            yield item, Link(When.SUCCESS, path)
        else:
            yield item["job"], Link(When(item.get("when", "success")), (*path, "job"))


def _read_links(context: RuleContext, job: Job, speller: Speller) -> Links | None:
    """Return the job's parents, or None after reporting a mistake."""
    links: dict[str, Link] = {}
    problems = []
    for name, link in _list_items(job.options.raw["after"]):
        if name not in context.jobs:
            problems.append(Problem(link.path, f"unknown job {quote(name)}", hint=_suggest(context, name, speller)))
        elif links.setdefault(name, link).when is not link.when:
            hint = "all items must hold at once; list it once, with `when: always` for any end"
            problems.append(Problem(link.path, f"{quote(name)} is listed twice with different `when`", hint=hint))
    for problem in problems:
        context.report(problem, job.name)
    return None if problems else links


def _suggest(context: RuleContext, name: str, speller: Speller) -> str:
    words = name.replace(",", " ").split()
    if len(words) > 1 and all(word in context.jobs for word in words):
        return f"write a list: `after: [{shorten(', '.join(words))}]`"
    return speller.suggest(name) or "name a job of this configuration"


def _report_cycle(context: RuleContext, cycle: list[str], written: Mapping[str, Links | None]) -> None:
    first = next((i for i, name in enumerate(cycle) if context.jobs[name].options.enabled), 0)
    cycle = [*cycle[first:], *cycle[: first + 1]]
    names = [shorten(name) for name in cycle]
    if len(names) > _MAX_CYCLE_SHOWN + 2:
        names[_MAX_CYCLE_SHOWN:-1] = [f"({len(names) - 1 - _MAX_CYCLE_SHOWN} more)"]
    subject = "the job waits for itself" if len(cycle) == 2 else "the jobs wait for each other"
    path = (written[cycle[0]] or {})[cycle[1]].path
    hint = "remove one of these names from `after`"
    context.report(Problem(path, f"{subject}: {' -> '.join(names)}", hint=hint), cycle[0])


def _take_times(context: RuleContext, name: str, links: Links) -> bool:
    """Check the parents' times, and give them to the job if it has none. Return False if that is impossible."""
    if any(context.lacks_schedule(parent) and _has_after(context.jobs[parent]) for parent in links):
        return False  # The parent's own mistake has been reported.
    problems = list(_check_timed(context, links))
    if not problems and context.lacks_schedule(name):
        problems = list(_check_agreement(context, context.jobs[name], links))
        if not problems:
            context.set_schedule(name, context.jobs[next(iter(sorted(links)))])
    for problem in problems:
        context.report(problem, name)
    return not problems


def _check_timed(context: RuleContext, links: Links) -> Iterator[Problem]:
    for parent, link in links.items():
        if not (schedule := context.jobs[parent].schedule).timed:
            kind = "has no `schedule`" if context.lacks_schedule(parent) else f"is `{schedule.resolved}`"
            hint = f"give {quote(parent)} a schedule with times, or run both steps in one `command`"
            yield Problem(link.path, f"{quote(parent)} {kind}, so it has no occurrence to wait for", hint=hint)


def _check_agreement(context: RuleContext, job: Job, links: Links) -> Iterator[Problem]:
    first, *others = (context.jobs[parent] for parent in links)
    wanted = identify_times(first.schedule, job.options)
    for other in others:
        found = identify_times(other.schedule, job.options)
        if found != wanted:
            message = f"the parents' times differ: {_describe(first)}, but {_describe(other)}"
            hint = "give the parents one schedule, or give this job its own `schedule`"
            if (found.times, found.only_on) == (wanted.times, wanted.only_on):
                names = ", ".join(sorted(found.excepted ^ wanted.excepted))
                hint = f"add `except: [{names}]` to this job, or its own `schedule`"
            elif found.times == wanted.times:
                hint = "give the parents one `onlyOn`, or give this job its own `schedule`"
            yield Problem(links[other.name].path, message, hint=hint)
            return


def _describe(job: Job) -> str:
    return f"{quote(job.name)} is due at {quote(job.schedule.resolved)} in {job.schedule.zone}"


class Times(Struct, frozen=True):
    """What decides when a job is due. ``only_on`` has the names of each ``onlyOn`` that applies."""

    times: Hashable
    excepted: frozenset[str]
    only_on: frozenset[tuple[str, ...]]


def identify_times(schedule: Schedule, child: JobOptions) -> Times:
    """Identify a schedule with the calendars of a ``child``. Different spellings of one cron line are equal."""
    terms: list[tuple[Hashable, Hashable, Hashable]] = [(term.times, term.first, term.last) for term in schedule.terms]
    terms = terms or [(schedule, None, None)]
    times = frozenset(
        ((each.calendar, each.fixed) if isinstance(each, Schedule) else each, first, last)
        for each, first, last in terms
    )
    zone = str(schedule.zone).removeprefix("Etc/")
    excepted = {*child.calendars, *(each.name for each in schedule.calendars if not each.only_on)}
    only_on = {child.only_on, *(each.only_on for each in schedule.calendars)} - {()}
    return Times((times, zone), frozenset(excepted), frozenset(only_on))
