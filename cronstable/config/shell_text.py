"""Inspects shell commands, and values that are written as for a shell, for likely mistakes.

The results only feed findings and never change a command. ``shlex`` does not help here, because it does not know
command substitution.
"""

import re
from collections.abc import Container
from typing import Final

_BUILTINS: Final = (
    "alias builtin case cd command declare echo eval exec exit export false for function hash if kill let local printf "
    "pushd pwd read readonly set setenv shopt source test time trap true type typeset ulimit umask unset until "
    "wait while"
)
_CLOSERS: Final = {"'": "'", '"': '"', "`": "`", "$(": ")", "(": ")", "${": "}"}
_COMMON_VARIABLE: Final = re.compile(r"\w*PATH|HOME|USER|LOGNAME|HOSTNAME|PWD|TMPDIR|LANG|CRONSTABLE_\w+")


def is_variable(name: str, known: Container[str]) -> bool:
    """Return True if ``$name`` surely means a variable, and is not a part of a password or a pattern."""
    return name in known or _COMMON_VARIABLE.fullmatch(name) is not None


def refers_to_variable(value: str, known: Container[str]) -> bool:
    """Return True if a value has ``${NAME}``, or ``$NAME`` with a common or ``known`` name."""
    return any(brace or is_variable(name, known) for brace, name in re.findall(r"\$(\{(?=\w+[}:]))?(\w+)", value))


def hint_at_home(path: str) -> str | None:
    """Return a remedy if the path of a missing file has a ``~``, which only a shell expands."""
    return "`~` is not expanded; write `${HOME}` or the whole path" if "~" in path.split("/") else None


def is_builtin(word: str) -> bool:
    """Return True if a command may start with ``word`` although no program has that name."""
    return word in _BUILTINS.split()


def remove_quoted(command: str) -> tuple[str, str | None]:
    """Return the command without quoted text and comments, and the innermost quote or bracket that stays open."""
    kept: list[str] = []
    opened: list[str] = []
    skip_to = 0
    for match in re.finditer(r"\$[({]|(?s:.)", command):
        token, at = match[0], match.start()
        inside = opened[-1] if opened else ""
        if at < skip_to:
            continue
        if token == _CLOSERS.get(inside):
            opened.pop()
        elif inside == "'":
            continue
        elif token == "\\":
            skip_to = at + 2
        elif token == "#" and not inside and (at == 0 or command[at - 1] in " \t\n;"):
            skip_to = command.find("\n", at) if command.find("\n", at) > 0 else len(command)
        elif token in _CLOSERS and not (inside == '"' and token in "'("):
            opened.append(token)
        elif inside != '"':
            kept.append(token)
    return "".join(kept), opened[-1] if opened else None
