"""Finds text in a YAML value that a shell would expand, and that the loader leaves as it is."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from typing import Final

from cronstable.config.shell_text import is_variable
from cronstable.model.finding import KeyPath, Problem, Severity

_PROSE_KEYS: Final = frozenset({"description", "body", "subject", "streamPrefix", "fingerprint", "extra"})
_BARE: Final = re.compile(r"\$([A-Za-z_]\w*)", re.ASCII)
_WHOLE_WORD: Final = re.compile(r"(?:^|[\s:/=,;@])\$[A-Z][A-Z0-9_]{2,}(?:$|[\s:/,;@.-])")
"""Matches an unknown name that stands alone. The ``$`` in a password or a password hash rarely does."""
_OTHER_OPERATOR: Final = re.compile(r"\$\{[A-Za-z_]\w*(?:-|:?[?=+])")
_SUBSTITUTION: Final = re.compile(r"\$\([a-z/][\w/.-]*[ )]")
"""Matches a command. Kubernetes expands ``$(NAME)`` itself."""


def check_shell_forms(text: str, path: KeyPath, environ: Container[str]) -> Iterator[Problem]:
    """Yield advisories for a value from which ``${VAR}`` and ``$$`` are removed. They quote no possible secret."""
    if not _PROSE_KEYS.isdisjoint(path):
        return
    names = [name for name in _BARE.findall(text) if is_variable(name, environ)]
    if names and names[0].startswith("CRONSTABLE_") and names[0] not in environ:
        yield _advise(path, f"`${names[0]}` is not expanded here", "use it in `command`, or write `$$` for a `$`")
    elif names:
        hint = f"write `${{{names[0]}}}` for the daemon's variable, or `$$` for a `$`"
        yield _advise(path, f"`${names[0]}` is not expanded without braces", hint)
    elif _WHOLE_WORD.search(text):
        hint = "write `${NAME}` for a variable of the daemon, or `$$` for a `$`"
        yield _advise(path, "`$NAME` is not expanded without braces", hint)
    if _OTHER_OPERATOR.search(text):
        hint = "write `${NAME}`, which must be set, or `${NAME:-default}`"
        yield _advise(path, "this form of `${...}` is not expanded", hint)
    if _SUBSTITUTION.search(text):
        yield _advise(path, "the command in `$(...)` is not run", "move it into `command`, or write `$$` for a `$`")


def _advise(path: KeyPath, message: str, hint: str) -> Problem:
    return Problem(path, message, Severity.ADVISORY, hint=hint)
