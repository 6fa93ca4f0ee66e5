"""The jobs of ofelia, as both of its formats define them."""

from typing import Final

from msgspec import Struct

GLOBAL: Final = "global"


class NotConvertible(Exception):
    """A file or a job cannot be converted. ``place`` is a file, with a line if one is known."""

    def __init__(self, place: str, message: str) -> None:
        super().__init__(f"{place}: {message}")


class Value(Struct, frozen=True):
    """One value of an option, and its file and line."""

    text: str
    place: str


class Entry(Struct):
    """A job or the global options. ``kind`` is for example ``job-exec``.

    ``service`` is the Compose service in which it runs, and ``project`` the name that the Compose file gives itself.
    ``has_variables`` means that the values still have Compose's ``$`` syntax.
    ``is_ignored`` means that ofelia does not run the job.
    """

    kind: str
    name: str
    place: str
    options: dict[str, list[Value]] = {}
    service: str | None = None
    project: str | None = None
    has_variables: bool = False
    is_ignored: bool = False

    def add(self, key: str, text: str, place: str) -> None:
        """Add a value. Option names ignore case."""
        self.options.setdefault(key.lower().replace("_", "-"), []).append(Value(text, place))
