"""Finds text in a YAML value that a shell would expand, and that the loader leaves as it is."""

import re
from collections.abc import Container, Iterator
from typing import Final

from cronstable.config.shell_text import is_variable
from cronstable.model.finding import KeyPath, Problem, Severity

_PROSE_KEYS: Final = frozenset({"description", "body", "subject", "streamPrefix", "fingerprint", "extra"})
_BARE: Final = re.compile(r"\$(_*[A-Za-z]\w*)", re.ASCII)
_WHOLE_WORD: Final = re.compile(
    r"""(?:^|[\s:/=,;@"'_-])\$(?!ORIGIN\b)(?:[A-Z][A-Z0-9_]+(?:$|[\s:/,;@."'-])|[a-z]+_[a-z_]+/)"""
)
"""Matches an unknown name that stands alone, which the ``$`` of a hash rarely does. ``$ORIGIN`` is the linker's."""
_ONLY_NAME: Final = re.compile(r"\$[A-Z][A-Z0-9_]{2,}")
_PASSWORD_NAME: Final = re.compile(r".*(pass|password|passwd|passphrase|_pwd|secret|secret_?key)", re.IGNORECASE)
_OTHER_OPERATOR: Final = re.compile(r"\$\{(?:[A-Za-z_]\w*(?:-|:?[?=+])|[A-Z][A-Z0-9_]*[%#/])")
_BACKTICKS: Final = re.compile(r"`(?:date [+-]|cat /|hostname -)|^`hostname`")
"""Matches only common commands, because SQL quotes its names in the same way."""
_SUBSTITUTION: Final = re.compile(r"\$\([a-z/][\w/.-]*[ )]")
"""Matches a command. Kubernetes expands ``$(NAME)`` itself."""


def check_shell_forms(text: str, path: KeyPath, environ: Container[str], name: str) -> Iterator[Problem]:
    """Yield advisories for a value from which ``${VAR}`` and ``$$`` are removed. They quote no possible secret.

    ``name`` is the key or the variable that has the value. A password gets an advisory only if it is one whole form.
    """
    if not _PROSE_KEYS.isdisjoint(path):
        return
    if _PASSWORD_NAME.fullmatch(name) and not _is_one_form(text, environ):
        return
    names = [each for each in _BARE.findall(text) if is_variable(each, environ)]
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
    elif _BACKTICKS.search(text):
        yield _advise(path, "the command in backticks is not run", "move it into `command`")


def _is_one_form(text: str, environ: Container[str]) -> bool:
    is_name = _ONLY_NAME.fullmatch(text) is not None or any(is_variable(n, environ) for n in _BARE.findall(text)[:1])
    return text.startswith(("${", "$(", "`")) or (text.startswith("$") and is_name)


def _advise(path: KeyPath, message: str, hint: str) -> Problem:
    return Problem(path, message, Severity.ADVISORY, hint=hint)
