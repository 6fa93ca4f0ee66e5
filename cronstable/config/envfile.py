"""Parses an ``env_file`` of ``KEY=VALUE`` lines. The file is read during validation and before each run."""

import re
from collections.abc import Callable
from typing import Final

from cronstable.config.pasted import check_line_end, check_value
from cronstable.config.shell_text import refers_to_variable
from cronstable.system.text_files import has_bad_bytes, read_leniently, split_lines

_NAME: Final = re.compile(r"(?:export\s+)?([A-Za-z_][A-Za-z0-9_.-]*)")
_QUOTED_WITH_COMMENT: Final = r"""("(?:[^"\\]|\\.)*"|'[^']*')(?:\s+#.*|#[^"']*)"""


class EnvFileError(ValueError):
    """A malformed line in an ``env_file``. ``line`` counts from 1. The message never contains a value."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(f"line {line}: {message}")


def read_env_file(path: str) -> dict[str, str]:
    """Return the variables in a file. Raise ``OSError`` or ``EnvFileError``."""
    return parse_env_file(read_leniently(path))


def parse_env_file(text: str, warn: Callable[[str], None] = lambda _: None) -> dict[str, str]:
    """Return the variables in the text, and pass likely mistakes to ``warn``. The last assignment to a name wins.

    Blank lines and lines that begin with ``#`` are skipped, and ``export`` before a name is allowed. One pair of quotes
    around a value is removed, with a comment after it. Nothing is expanded. Raises ``EnvFileError`` for any other line.
    """
    variables: dict[str, str] = {}
    for number, line in enumerate(split_lines(text), start=1):
        if has_bad_bytes(line):
            raise EnvFileError(number, "not UTF-8; save the file as UTF-8")
        if remark := check_line_end(line):
            warn(f"line {number}: {remark}")
        stripped = line.strip()
        if not stripped or stripped.startswith("#"):
            continue
        left, equals, right = stripped.partition("=")
        if not equals:
            raise EnvFileError(number, "not of the form KEY=VALUE")
        found = _NAME.fullmatch(left.strip())
        if found is None:
            raise EnvFileError(number, f"the text before `=` {check_value(left) or 'is not the name of a variable'}")
        name = found[1]
        value, remark = _parse_value(right)
        if "\0" in value:
            raise EnvFileError(number, f"the value of {name} contains a NUL character")
        variables[name] = value
        if not remark and "$" in value and not right.lstrip().startswith("'") and refers_to_variable(value, variables):
            remark = "has a variable, which is not expanded; write the whole value, or put it in single quotes"
        if remark:
            warn(f"line {number}: the value of {name} {remark}")
    return variables


def _parse_value(text: str) -> tuple[str, str | None]:
    """Return the value that follows ``=``, and a remark if it is probably not the intended one."""
    value = text.strip()
    if commented := re.fullmatch(_QUOTED_WITH_COMMENT, value):
        value = commented[1]
    if len(value) >= 2 and value[0] == value[-1] and value[0] in "'\"":
        return value[1:-1], check_value(value, quoted=True)
    if re.search(r"\s#", text):
        return value, "includes ` #` and the text after it; put the value in quotes, with any comment after them"
    if value.startswith(("'", '"')) and value.count(value[0]) == 1:
        return value, "starts with a quote that is not closed and so belongs to it; close it on the same line"
    return value, check_value(value)
