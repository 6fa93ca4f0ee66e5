"""A text of the configuration that remembers which of its parts came from ``${VAR}``."""


class ExpandedText(str):
    """A text whose ``${VAR}`` references are expanded. ``variables`` has the name, start and end of each value.

    A runner gets it for a key whose schema has ``contentMediaType: text/x-jinja2``, to keep the values out of the
    template. A default, as in ``${VAR:-default}``, is written in the file, so it is not listed.
    """

    __slots__ = ("variables",)
    variables: tuple[tuple[str, int, int], ...]
