"""The two cases in which a later change does not win.

A protected pause holds against the changes of callers that are limited to some jobs. And a change with a ``layer``
leaves a job's pauses in the other layers as they are, so that a job's own pause outlasts a maintenance of all jobs.

Each node applies these rules to a job's changes. So they also hold if the node that took a change had not heard of the
earlier pause.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from cronstable_daemon.engine.gate.rules.pauses import PauseChange, PauseInterval


class PauseLayers(Struct, frozen=True):
    """A job's pauses and its protected pauses, by layer. Any of them may have expired.

    They are kept apart, because a protection goes on when a longer pause takes the place of the protected one.
    """

    pauses: Mapping[str, PauseInterval] = {}
    protections: Mapping[str, PauseInterval] = {}

    @property
    def longest(self) -> PauseInterval | None:
        """The pause that ends last, which is the one that the job shows."""
        return _find_longest(self.pauses)

    @property
    def own(self) -> PauseInterval | None:
        """The job's own pause, which is one by name, pattern or tag."""
        return self.pauses.get("")

    @property
    def protected(self) -> PauseInterval | None:
        """The protected pause that ends last."""
        return _find_longest(self.protections)

    def apply(self, change: PauseChange) -> PauseLayers:
        """Return the layers after a change that is not forbidden."""
        pauses = _list_untouched(self.pauses, change)
        protections = dict(self.protections)
        if change.is_protected or change.pause is None:
            protections = _list_untouched(self.protections, change)
        if change.pause is not None:
            pauses[change.pause_layer] = change.pause
            if change.is_protected:
                protections[change.pause_layer] = change.pause
        if (longest := _find_longest(pauses)) is None:
            return PauseLayers()
        # A protection never lasts longer than the job is paused.
        for layer, each in protections.items():
            protections[layer] = replace(each, until=min(each.until, longest.until))
        return PauseLayers(pauses, protections)


def _find_longest(pauses: Mapping[str, PauseInterval]) -> PauseInterval | None:
    return max(pauses.values(), key=lambda each: each.until, default=None)


def _list_untouched(pauses: Mapping[str, PauseInterval], change: PauseChange) -> dict[str, PauseInterval]:
    if not change.layer:
        return {}
    return {layer: each for layer, each in pauses.items() if layer != change.layer}


class ValidChanges(Struct, frozen=True):
    """The result of a job's changes.

    A job shows only its longest pause. ``changes`` has each step that has begun, replaced or ended that pause.
    ``layers`` has all the job's pauses after the last change.
    """

    changes: list[PauseChange]
    layers: PauseLayers


def is_forbidden(change: PauseChange, protected: PauseInterval | None) -> bool:
    """Return True if ``change`` may not apply to a job with the ``protected`` pause."""
    return change.limited and change.shortens(protected)


def apply_protection(changes: Iterable[PauseChange]) -> ValidChanges:
    """Apply a job's sorted changes, except for the forbidden ones."""
    valid: list[PauseChange] = []
    layers = PauseLayers()
    for change in changes:
        if is_forbidden(change, layers.protected):
            continue
        before = layers.longest
        layers = layers.apply(change)
        after = layers.longest
        if after is None or after is change.pause:
            valid.append(change)
        elif after is not before:
            # The pause of another layer goes on. It begins anew here, so that no time counts as paused twice.
            valid.append(replace(change, pause=replace(after, since=change.at)))
    return ValidChanges(valid, layers)
