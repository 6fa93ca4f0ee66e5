"""The handle of a run, the requests that ``target.sh`` executes, and the status that it sends."""

import hashlib
import re
import shlex
from bisect import insort
from collections.abc import Mapping, Sequence
from dataclasses import replace
from importlib.resources import files
from typing import Final, Literal

from msgspec import Struct

from cronstable.api import Occurrence, RunEnd, Seconds, StartRefused
from cronstable_ssh.settings import HOST, VARIABLE

type StreamName = Literal["stdout", "stderr"]
STREAMS: Final[tuple[StreamName, ...]] = ("stdout", "stderr")
MAX_SECONDS: Final[Seconds] = 1e9
"""A far longer time would overflow the arithmetic of a shell."""

_SCRIPT: Final = shlex.quote(files("cronstable_ssh").joinpath("target.sh").read_text("ascii"))
_HANDLE: Final = re.compile(rf"({HOST})/([0-9a-f]+-[0-9]+)(?: \((.*)\))?")
_RESULT: Final = re.compile(r"([0-9]{1,3}) (-|[0-9]{1,12}) (whole|cut)(?: (no|yes|timeout) (\w+) (\w+) ([0-9]{1,12}))?")
_PART: Final = re.compile(r" ((stdout|stderr)(?:\.([0-9]{1,18}))?)=([0-9]{1,18})")


class Handle(Struct, frozen=True):
    """A run on the host ``target``. ``note`` tells people why earlier hosts were passed over."""

    target: str
    name: str
    note: str = ""

    @classmethod
    def of(cls, target: str, occurrence: Occurrence, note: str = "", site: str = "") -> Handle:
        """Return the handle that an attempt has on ``target``. Without a site, it has the attempt's plain name."""
        # The folder's name is stored, and has nothing but hex digits before the attempt.
        suffix = hashlib.sha256(site.encode(errors="replace")).hexdigest()[:8] if site else ""
        return cls(target, f"{occurrence.id}{suffix}-{occurrence.attempt}", note)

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
    exports = "".join(_format_export(name, value) for name, value in variables.items())
    code = f"{{ {exports}exec {shlex.join(argv)} </dev/null 2>&3 3>&-; }}\n"
    if inherited := " ".join(f"{name}=0" for name in ("UID", "EUID") if name in variables):
        # In bash, these are read-only unless it has inherited them. The new bash reads on at the next line.
        return f"(unset UID EUID) || exec env {inherited} /bin/sh\n{code}"
    return code


def _format_export(name: str, value: str) -> str:
    """``unset`` makes a variable such as ``GROUPS`` an ordinary one. With ``command``, the shell survives an error."""
    fail = f"echo '/bin/sh on this host reserves the variable {name}; set it with env in ssh.command' >&3; exit 127"
    return f"command unset {name}; command export {name}={shlex.quote(value)} || {{ {fail}; }}; "


def format_time(seconds: Seconds | None) -> str:
    """Return a time in the target's unit, which is centiseconds."""
    return "-" if seconds is None else str(round(100 * min(seconds, MAX_SECONDS)))


class Part(Struct, frozen=True, order=True):
    """A file with the bytes from ``start`` to ``end`` of a stream."""

    start: int
    end: int
    file: str


class Status(Struct, frozen=True):
    """What the target says of a run. ``end`` is None while it lives. ``stored`` has the state of each ended stream."""

    line: str = ""
    word: str = ""
    end: RunEnd | None = None
    parts: Mapping[StreamName, Sequence[Part]] = {}
    stored: Mapping[StreamName, str] = {}


def parse_status(target: str, line: str) -> Status:
    """Convert a line of the script's ``read_status``."""
    word, _, rest = line.partition(" ")
    parts: dict[StreamName, list[Part]] = {name: [] for name in STREAMS}
    for file, name, offset, size in _PART.findall(line):
        start = int(offset or 0)
        insort(parts[name], Part(start, start + int(size), file))
    end: RunEnd | None = None
    stored: dict[StreamName, str] = {}
    if word == "lost":
        end = RunEnd(1, f"{target} has restarted, or the run's supervisor there was killed", lost=True)
    elif word == "unknown":
        end = RunEnd(1, f"{target} has no record of the run", lost=True)
    elif word == "ended":
        end, stored = _parse_result(target, rest)
    return Status(line, word, end, parts, stored)


def _parse_result(target: str, text: str) -> tuple[RunEnd, dict[StreamName, str]]:
    if (match := _RESULT.match(text)) is None:
        return RunEnd(1, f"the run's result on {target} is damaged", interrupted=True), {}
    code, centiseconds, first_parts, cancelled, *states, total = match.groups("")
    if cancelled == "timeout":
        end = RunEnd(int(code), duration=int(total) / 100, timed_out=True)
    elif centiseconds == "-":
        # The next leader knows nothing of the cancel, and must not take exit code 0 for a success.
        end = RunEnd(int(code), f"it was cancelled or timed out on {target}", interrupted=True)
    else:
        end = RunEnd(int(code), duration=int(centiseconds) / 100)
    # A result of 2.6 does not say which stream was cut.
    if "cut" in (states if cancelled else [first_parts]):
        end = replace(end, missing_output=f"{target} could not store it, and its disk may be full")
    return end, dict(zip(STREAMS, states, strict=True))
