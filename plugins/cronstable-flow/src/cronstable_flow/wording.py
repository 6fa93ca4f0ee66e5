"""Names and lists for reasons and messages, of bounded length."""

import difflib
from collections.abc import Collection, Sequence
from typing import Final

_MAX_NAME: Final = 80
_MAX_ITEMS: Final = 3
_MAX_LIST: Final = 160
_MAX_COMPARISONS: Final = 20_000


def shorten(name: str) -> str:
    """Return the name, cut off if it is long."""
    return name if len(name) <= _MAX_NAME else f"{name[: _MAX_NAME - 3]}..."


def quote(name: str) -> str:
    """Return the name in backticks, on one line."""
    return f"`{''.join(c if c.isprintable() else ascii(c)[1:-1] for c in shorten(name))}`"


def list_briefly(items: Sequence[str]) -> str:
    """Join the first few items that fit a short line, and count the rest."""
    length = 0
    for i, item in enumerate(items):
        length += len(item) + 2
        if i == _MAX_ITEMS or (i and length > _MAX_LIST):
            return f"{', '.join(items[:i])} and {len(items) - i} more"
    return ", ".join(items)


class Speller:
    """Suggests one of ``names`` for a misspelling. It stops after a fixed effort, so that many mistakes stay cheap."""

    def __init__(self, names: Collection[str]) -> None:
        self._names = names
        self._compared = 0
        self._known: dict[str, str | None] = {}

    def suggest(self, word: str) -> str | None:
        """Return a hint that names the closest name, or None."""
        if word not in self._known and self._compared < _MAX_COMPARISONS:
            self._compared += len(self._names)
            folded = {shorten(name).lower(): name for name in self._names}
            found = difflib.get_close_matches(shorten(word).lower(), folded, n=1)
            self._known[word] = f"did you mean {quote(folded[found[0]])}?" if found else None
        return self._known.get(word)
