"""Remembers the host name under which this machine has imported its crontabs, so that it survives a new name."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from cronstable.system.node_files import (
    SERVICE_DIRECTORY,
    StateDirectoryFiles,
    find_state_directory,
    read_state_variable,
)

_KEY: Final = "imported-as"


class ImportRecord:
    """A node file of the machine below ``root``. Its methods block, and never raise.

    The service and a person's shell have different state directories. Each writes its own, and reads both.
    """

    def __init__(self, environ: Mapping[str, str], root: str = "") -> None:
        def locate(directory: object) -> StateDirectoryFiles:
            # The name belongs to the machine, so it also holds if the files move to another folder.
            return StateDirectoryFiles({"STATE_DIRECTORY": f"{root}{directory}"}, "/")

        self._own = locate(find_state_directory(environ))
        of_service = locate(read_state_variable(environ) or SERVICE_DIRECTORY)
        of_user = locate(find_state_directory({**environ, "STATE_DIRECTORY": ""}))
        self._places = (of_service, of_user)

    def read(self) -> list[str]:
        """Return the recorded names. That of the service comes first, because each start renews it."""
        return [name for name in map(_read_name, self._places) if name]

    def write(self, host: str) -> None:
        """Record the name."""
        if host == _read_name(self._own):
            return
        with suppress(OSError):
            self._own.write(_KEY, host.encode("utf-8", "replace"))
        self._own.unlock()


def _read_name(files: StateDirectoryFiles) -> str:
    try:
        return files.read(_KEY).decode("utf-8", "replace")
    except OSError:
        return ""
