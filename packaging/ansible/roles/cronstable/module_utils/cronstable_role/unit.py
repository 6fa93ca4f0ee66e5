"""Keeps the site's override and variables of the unit, and tries a unit out before it is installed."""

from __future__ import annotations

import base64
import contextlib
import json
import re
import secrets
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .service import Failure, Service, call

UNIT = Path("/etc/systemd/system/cronstable.service")
OVERRIDE = Path(f"{UNIT}.d/site-role.conf")
VARIABLES = Path("/etc/default/cronstable-site")
_TRIALS = Path("/run/systemd/system")
_HEADER = "# Each deployment replaces this file. Edit the inventory instead.\n"


class Additions(NamedTuple):
    """The texts of ``OVERRIDE`` and ``VARIABLES``. An empty text means no file."""

    override: str = ""
    variables: str = ""

    @classmethod
    def read(cls) -> Additions:
        return cls(*(path.read_bytes().decode() if path.exists() else "" for path in (OVERRIDE, VARIABLES)))

    def list_values(self) -> list[str]:
        """Return the values of the variables, which may be secrets."""
        quoted = re.findall(r'="((?:[^"\\]|\\.)*)"', self.variables)
        return [re.sub(r"\\(.)", r"\1", value) for value in quoted]

    def install(self) -> None:
        _write(VARIABLES, self.variables, 0o600)
        _write(OVERRIDE, self.override, 0o644)


def decode(text: str) -> Additions:
    """Return the files for the role's two variables."""
    override, variables = json.loads(base64.b64decode(text))
    if not isinstance(override, str) or not isinstance(variables, dict):
        raise Failure("cronstable_unit_override must be a text, and cronstable_unit_variables a map such as {TZ: UTC}")
    lines = "".join(_format_variable(name, value) for name, value in sorted(variables.items()))
    if lines:
        override += f"\n[Service]\nEnvironmentFile={VARIABLES}\n"
    return Additions(override and _HEADER + override, lines and _HEADER + lines)


def _format_variable(name: str, value: object) -> str:
    if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
        raise Failure(f"cronstable_unit_variables: {name!r} is not a name; use letters, digits and _")
    if type(value) not in (str, int):
        raise Failure(f"cronstable_unit_variables.{name} is not a text; put its value in quotes")
    escaped = re.sub(r'["\\`$]', r"\\\g<0>", str(value))
    return f'{name}="{escaped}"\n'


def _write(path: Path, text: str, mode: int) -> None:
    if not text:
        path.unlink(missing_ok=True)
        return
    path.parent.mkdir(exist_ok=True)
    new = path.with_name(f".{path.name}.new")
    new.touch(mode)
    new.write_bytes(text.encode())
    new.replace(path)


def _list_overrides() -> list[Path]:
    """Return the overrides on disk, which systemd may not have read yet. Of two with one name, the later counts."""
    folders = (Path("/usr/lib/systemd/system"), _TRIALS, UNIT.parent)
    return [path for folder in folders for path in folder.glob(f"{UNIT.name}.d/*.conf") if path.exists()]


@contextlib.contextmanager
def try_out(source: Path, additions: Additions) -> Iterator[Service]:
    """Yield a unit with the settings of the daemon's next start. It is never started."""
    trial = _TRIALS / f"cronstable_trial_{secrets.token_hex(4)}.service"
    folder = Path(f"{trial}.d")
    override, variables = folder / OVERRIDE.name, folder / VARIABLES.name
    folder.mkdir()
    try:
        for path in _list_overrides():
            shutil.copy(path.resolve(), folder / path.name)
        _write(variables, additions.variables, 0o600)
        _write(override, additions.override.removeprefix(_HEADER).replace(f"={VARIABLES}\n", f"={variables}\n"), 0o644)
        shutil.copyfile(source, trial)
        if additions.override:
            # systemd would ignore a line that it does not understand.
            findings = call("systemd-analyze", "verify", "--man=no", trial).stderr.splitlines()
            if own := [line for line in findings if line.startswith(f"{override}:") and "ignoring" in line.lower()]:
                raise Failure("\n".join(own).replace(f"{override}:", "correct cronstable_unit_override, line "))
        service = Service(trial.name)
        if service.read_property("LoadState") != "loaded":
            reasons = call("systemd-analyze", "verify", "--man=no", trial).stderr.replace(trial.name, UNIT.name)
            raise Failure(f"systemd refuses the unit; correct its override:\n{reasons}")
        yield service
    finally:
        trial.unlink(missing_ok=True)
        shutil.rmtree(folder)


def list_edited(service: Service) -> list[Path]:
    """Return the unit's files that have changed since the daemon started."""
    started, now = service.read_start_time(), time.time()
    paths = [UNIT, *_list_overrides(), *service.list_variable_files()]
    removed = [path for path in map(Path, service.read_property("DropInPaths").split()) if not path.exists()]
    return removed + [path for path in paths if path.exists() and started < path.stat().st_mtime <= now]
