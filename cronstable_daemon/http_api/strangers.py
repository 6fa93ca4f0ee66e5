"""The marks for the fields that a stranger gets, who may only read the state. A field without a mark is dropped.

``Public`` passes a field. The fields of an object below it need their own marks. ``stand_in`` marks a field that can
quote a command, its output or a runner, and names the function that gives the stranger's value. See ``stand_ins.py``.
"""

from collections.abc import Callable, Mapping
from typing import Annotated, Any, Final

from msgspec import Meta

MARK: Final = "stranger"
"""The key in ``Meta.extra``. Its value is None for a public field, or else a ``StandIn``."""

type StandIn = Callable[[Any, Mapping[str, Any]], object]
"""Takes a field's value and the object that holds it. Returns the value for a stranger, or None to drop the field."""
type Public[T] = Annotated[T, Meta(extra={MARK: None})]


def stand_in(choose: StandIn) -> Meta:
    """Mark a field whose value a stranger gets from ``choose``. An empty value is passed as it is."""
    return Meta(extra={MARK: choose})
