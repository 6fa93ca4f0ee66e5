"""Says what a pause or a resume does to other pauses and to other jobs."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from cronstable.api import Done, HostSnapshot, Pause
from cronstable_daemon.builtin.web.documents.jobs import describe_pause
from cronstable_daemon.http_api.actions import PauseEffectsJson
from cronstable_daemon.http_api.jobs import JobsPauseJson

MAX_NAMED: Final = 5
"""The most jobs or pauses in one text."""


def describe_effects(
    snapshot: HostSnapshot, done: Done, until: float | None, by: str, noun: str = "pause"
) -> PauseEffectsJson:
    """Return the effects of a command from ``by``. ``until`` is None for a resume. ``noun`` may also be "mute"."""
    effects: PauseEffectsJson = {}
    of_others = [each for each in done.replaced if each.by != by]
    if until is None:
        shortened = _describe_groups(of_others, noun)
        warnings = [*_warn("ends", shortened)]
    else:
        shortened = _describe_groups((each for each in done.replaced if until < each.until), noun)
        # The resume after this pause would end the other one, and could no longer name it.
        covered = _describe_groups((each for each in of_others if each.protected_until < each.until <= until), noun)
        warnings = [*_warn("shortens", shortened), *_warn("takes the place of", covered)]
    if shortened:
        effects["shortens"] = shortened
    if done.kept:
        effects["keeps"] = _describe_groups(done.kept, noun)
    if warnings:
        effects["warning"] = "; ".join(warnings)
    visible = [name for name in done.blocked if name in snapshot.jobs]
    if visible:
        effects["blocks"] = visible
    if hidden := len(done.blocked) - len(visible):
        effects["hidden_blocks"] = hidden
    return effects


def list_paused_ancestors(snapshot: HostSnapshot, job: str) -> list[JobsPauseJson]:
    """Return the pauses of the ancestors that must succeed for the job to run."""
    reached = [job]
    seen = {job}
    for name in reached:  # The list grows while it is read.
        required = {parent for scope in snapshot.scopes.get(name, ()) for parent in scope.required}
        reached += sorted(required - seen)
        seen |= required
    return _describe_groups((snapshot.paused[name] for name in reached[1:] if name in snapshot.paused), "pause")


def _describe_groups(pauses: Iterable[Pause], noun: str) -> list[JobsPauseJson]:
    """Return each pause once, with its jobs. The one that ends last comes first."""
    jobs: dict[Pause, list[str]] = {}
    for pause in sorted(pauses, key=lambda each: -each.until):
        jobs.setdefault(replace(pause, job=""), []).append(pause.job)
    return [
        {**describe_pause(each), "jobs": names, "text": _name_pause(each, names, noun)} for each, names in jobs.items()
    ]


def _name_pause(pause: Pause, jobs: Sequence[str], noun: str) -> str:
    kind = f"protected {noun}" if pause.protected_until >= pause.until else noun
    text = f"the {kind} of {', '.join(jobs[:MAX_NAMED])}"
    if len(jobs) > MAX_NAMED:
        text += f" and {len(jobs) - MAX_NAMED:,} more"
    return f"{text} {pause.describe()}"


def _warn(verb: str, pauses: Sequence[JobsPauseJson]) -> Iterator[str]:
    for pause in pauses[:MAX_NAMED]:
        yield f"this {verb} {pause['text']}"
    if len(pauses) > MAX_NAMED:
        yield f"it {verb} {len(pauses) - MAX_NAMED:,} more"
