"""The handle of a run, the requests that ``target.sh`` executes, and the result that it sends."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from importlib.resources import files
from typing import Final

from msgspec import Struct

from cronstable.api import Occurrence, RunEnd, StartRefused
from cronstable_ssh.settings import HOST, VARIABLE

_SCRIPT: Final = shlex.quote(files("cronstable_ssh").joinpath("target.sh").read_text("ascii"))
_HANDLE: Final = re.compile(rf"({HOST})/([0-9a-f]+-[0-9]+)(?: \((.*)\))?")


class Handle(Struct, frozen=True):
    """A run on the host ``target``. ``note`` tells people why earlier hosts were passed over."""

    target: str
    name: str
    note: str = ""

    @classmethod
    def of(cls, target: str, occurrence: Occurrence, note: str = "") -> Handle:
        """Return the handle that an attempt has on ``target``."""
        return cls(target, f"{occurrence.id}-{occurrence.attempt}", note)

    @classmethod
    def parse(cls, text: str) -> Handle | None:
        """Return None if the text is no handle of this runner."""
        match = _HANDLE.fullmatch(text)
        return None if match is None else cls(*match.groups(""))

    @property
    def folder(self) -> str:
        """The run's folder, from the account's home."""
        return f".cronstable/runs/{self.target}/{self.name}"

    def __str__(self) -> str:
        return f"{self.target}/{self.name}" + (f" ({self.note})" if self.note else "")


def format_request(action: str, run: Handle, *arguments: str | int) -> bytes:
    """Return the input of the target's shell. The shell executes none of it before the closing brace."""
    call = f"set -- {action} ~/{shlex.quote(run.folder)} {shlex.join(map(str, arguments))}"
    text = f'{{ exec 2>/dev/null; script={_SCRIPT}; {call}; eval "$script"; exit; }}\n'
    return text.encode("utf-8", "surrogateescape")


def format_command(argv: Sequence[str], variables: Mapping[str, str]) -> str:
    """Return shell code that executes ``argv``. Unlike ``env``, it shows no variable in a command line."""
    for name, value in variables.items():
        if not VARIABLE.fullmatch(name) or "\0" in value:
            raise StartRefused(f"a shell cannot set the variable {name!r}")
    exports = "".join(f"export {name}={shlex.quote(value)}; " for name, value in variables.items())
    return f"{{ {exports}exec {shlex.join(argv)} </dev/null; }}\n"


def parse_result(target: str, text: str, *, is_shortened: bool) -> RunEnd:
    """Convert the line of a run's file ``result``. ``is_shortened``: one of its output files has shrunk."""
    if (match := re.match(r"([0-9]{1,3}) (-|[0-9]{1,12}) (whole|cut)", text)) is None:
        return RunEnd(1, f"the run's result on {target} is damaged", interrupted=True)
    code, centiseconds, output = match.groups()
    missing = f"it was deleted on {target}" if is_shortened else None
    if output == "cut":
        missing = f"{target} could not store it, and its disk may be full"
    if centiseconds == "-":
        # The next leader knows nothing of the cancel, and must not take exit code 0 for a success.
        cause = f"a cancel or a timeout ended it on {target}"
        return RunEnd(int(code), cause, missing_output=missing, interrupted=True)
    return RunEnd(int(code), duration=int(centiseconds) / 100, missing_output=missing)
