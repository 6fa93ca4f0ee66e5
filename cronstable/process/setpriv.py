"""Starts a command as another user through util-linux's ``setpriv``, which costs a quarter of ``exec_helper.py``.

``setpriv`` runs as root, so it does not get the job's environment. It starts a shell as the job's user. That shell
reads a script from its stdin, which is a socket. It answers there as the exec helper does on its status pipe.
"""

import errno
import os
import re
from collections.abc import Mapping, Sequence
from shlex import quote
from typing import Final

from cronstable.process.exec_paths import is_program
from cronstable.process.os_text import to_os_text
from cronstable.process.user import ProcessUser

SETPRIV = "/usr/bin/setpriv"
MAX_SCRIPT_BYTES: Final = 64 * 1024
"""So much fits into the buffer of a socket, and is within the kernel's limits for arguments."""

_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_SHELL_VARIABLES: Final = re.compile(
    r"BASH\w*|DIRSTACK|EPOCH(REALTIME|SECONDS)|E?UID|FUNCNAME|GROUPS|HISTCMD|LINENO|OPTIND|PIPESTATUS|PPID|S?RANDOM"
    r"|SECONDS|SHELLOPTS"
)
"""A shell refuses or changes these."""


def make_command(user: ProcessUser) -> tuple[str, ...]:
    """Return the arguments that start the shell. Without its plus sign, a number could be taken for a name."""
    ids = [f"--regid=+{user.gid}", "--groups=" + ",".join(f"+{gid}" for gid in user.groups)]
    return SETPRIV, *ids, *([] if user.uid is None else [f"--reuid=+{user.uid}"]), "--", "/bin/sh", "-s"


def make_script(argv: Sequence[str], env: Mapping[str, str], cwd: str | None) -> bytes | None:
    """Return the script that executes a command whose paths are all local.

    A shell cannot report why a step has failed. So return None if anything but the user's permissions may be at fault,
    or if the shell would not pass the command on unchanged.
    """
    words = [*map(to_os_text, argv)]
    if not all(_NAME.fullmatch(name) and not _SHELL_VARIABLES.fullmatch(name) for name in env):
        return None
    if not (programs := _list_programs(words[0], env)) or not os.access(SETPRIV, os.X_OK):
        return None
    lines = []
    if cwd is not None:
        if not (os.path.isabs(cwd) and os.path.isdir(cwd)):
            return None
        lines.append(_require(f"cd -P {quote(cwd)}", f"enter the working directory {cwd!r} as the job's user"))
    lines += [
        _require(" || ".join(f"[ -x {quote(path)} ]" for path in programs), f"execute {argv[0]!r}"),
        "{ unset PWD OLDPWD SHLVL",
        *(f"export {name}={quote(value)}" for name, value in env.items()),
        "} 2>/dev/null",  # bash warns of a locale that is not installed.
        f"printf ok >&0 && exec {' '.join(map(quote, words))} </dev/null",
    ]
    # The braces make the shell read the whole script before it runs any of it.
    script = os.fsencode("\n".join(["{", *lines, "exit 127", "}\n"]))
    return script if len(script) <= MAX_SCRIPT_BYTES and b"\0" not in script else None


def _list_programs(name: str, env: Mapping[str, str]) -> list[str]:
    """Return the files that ``name`` may stand for. Return none unless the kernel can execute all of them."""
    paths = [name] if "/" in name else [os.path.join(folder, name) for folder in env.get("PATH", "").split(os.pathsep)]
    # In dash, a percent sign in PATH begins an option.
    are_plain = all(os.path.isabs(path) and "%" not in path for path in paths)
    if name.startswith("-") or not are_plain:
        return []
    found = [path for path in paths if os.path.lexists(path)]
    return found if all(map(is_program, found)) else []


def _require(test: str, step: str) -> str:
    message = to_os_text(f"cannot {step}: {os.strerror(errno.EACCES)}")
    return f"{test} 2>/dev/null || {{ printf %s {quote(message)} >&0; exit 127; }}"
