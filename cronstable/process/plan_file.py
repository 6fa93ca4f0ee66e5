"""The daemon's side of a start through ``exec_helper.py``."""

import marshal
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from cronstable.process.exec_paths import ExecPaths
from cronstable.process.os_text import from_os_text, to_os_text
from cronstable.process.user import ProcessUser
from cronstable.system.unnamed_file import open_unnamed_file

HELPER: Final = "the helper that starts the command"
_MAX_NOTE_BYTES: Final = 4096


class PlanFile:
    """An anonymous file with the helper's plan. After the plan, the helper notes the path that it is opening."""

    def __init__(self, argv: Sequence[str], env: Mapping[str, str], cwd: str | None, user: ProcessUser | None) -> None:
        # The helper has no locale, so it encodes all text as UTF-8. marshal takes no subclass of str.
        plan = {
            "argv": [str(word) for word in argv],
            "env": {str(from_os_text(name)): str(from_os_text(value)) for name, value in env.items()},
            "cwd": None if cwd is None else str(cwd),
            "uid": None if user is None else user.uid,
            "gid": None if user is None else user.gid,
            "groups": [] if user is None else list(user.groups),
        }
        self._cwd = cwd
        with open_unnamed_file() as file:
            self._size = file.write(marshal.dumps(plan))
            file.flush()
            self.fd = os.dup(file.fileno())

    def describe_wait(self) -> str:
        """Name what the helper waits for, and the path on a share that a link or an interpreter leads to."""
        path = os.pread(self.fd, _MAX_NOTE_BYTES, self._size).partition(b"\0")[0].decode("utf-8", "replace")
        if not path:
            return HELPER
        what, cwd = ("working directory", None) if path == self._cwd else ("program", self._cwd)
        with suppress(OSError):
            unsafe = ExecPaths().find_unsafe(to_os_text(path), cwd)
            if unsafe not in (None, to_os_text(path)):
                return f"{unsafe!r}, which the {what} {path!r} needs"
        return f"the {what} {path!r}"

    def close(self) -> None:
        os.close(self.fd)
