"""Converts a timer and its service to a job."""

import glob
import math
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from cronstable.api import Json, read_text_file
from cronstable_systemd.commands import convert_commands
from cronstable_systemd.env_files import parse_env_file
from cronstable_systemd.exit_codes import read_success_codes
from cronstable_systemd.losses import judge_losses
from cronstable_systemd.schedules import convert_timer
from cronstable_systemd.units import NotConvertible, Setting, Unit
from cronstable_systemd.values import expand, parse_span, split_words

_WILDCARD: Final = re.compile(r"[*?[]")
_MAX_PATTERN_LENGTH: Final = 1024
"""``glob`` recurses for each folder of a pattern, and would fail on a much longer one."""
_PLAIN_TYPES: Final = ("oneshot", "simple", "exec", "idle")
_PRIORITIES: Final = ((15, "idle"), (1, "below-normal"), (0, "normal"), (-7, "above-normal"), (-99, "high"))
"""The lowest nice value of each priority."""


def convert(timer: Unit, service: Unit) -> dict[str, Json]:
    """Return the job. The differences are added to the ``remarks`` and ``obstacles`` of both units."""
    timing, environment = convert_timer(timer), _read_environment(service)
    account, job = _read_account(service), dict[str, Json](name=timer.name.removesuffix(".timer"))
    for unit in (timer, service):
        if (description := unit.get("Unit", "Description")) is not None:
            with suppress(NotConvertible):
                job["description"] = expand(unit, description, description.value)
    path = _choose_env_file(service)
    from_file = {} if path is None else _read_env_file(service, *path, has_environment=bool(environment))
    has_user = account.get("user", "root") not in ("root", "0") and service.user is None
    codes = read_success_codes(service)
    job |= timing | {"command": convert_commands(service, environment | from_file, codes, has_user=has_user)} | account
    if codes:
        job["successExitCodes"] = [*codes]
    if path is not None:
        job["env_file"] = path[1]
    # In systemd the file wins, and in a job `environment` does.
    environment = {name: value for name, value in environment.items() if name not in from_file}
    if environment:
        job["environment"] = [{"key": key, "value": value} for key, value in environment.items()]
    job |= dict(_convert_directory(service, account.get("user"))) | dict(_convert_limits(service))
    for unit in (timer, service):
        judge_losses(unit, (timer.name, service.name))
    return job


def _read_text(service: Unit, key: str) -> str:
    setting = service.get("Service", key)
    return "" if setting is None else expand(service, setting, setting.value)


def _read_account(service: Unit) -> dict[str, str]:
    """Return ``user`` and ``group``. A user's unit runs as its owner."""
    account = {key.lower(): text for key in ("User", "Group") if (text := _read_text(service, key))}
    if (owner := service.user) is None:
        return account
    if owner.is_assumed:
        service.remarks.append(f"{service.path}: this user's unit is imported for {owner.name}; --user names another")
    if (setting := service.get("Service", "User")) and account.get("user") not in (owner.name, str(owner.uid)):
        raise NotConvertible(setting.place, f"a unit of {owner.name} cannot run as another user; remove User")
    return account | {"user": owner.name}


def _read_environment(service: Unit) -> dict[str, str]:
    found = {}
    for setting in service.list_values("Service", "Environment"):
        for word in split_words(service, setting):
            name, equals, value = (word or "").partition("=")
            if equals and re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
                found[name] = value
            else:
                service.remark(setting, "a word that is not NAME=VALUE is ignored; quote a value with spaces")
    return found


def _choose_env_file(service: Unit) -> tuple[Setting, str] | None:
    """Return the last environment file, because a job has only one."""
    files: list[tuple[Setting, str]] = []
    for setting in service.list_values("Service", "EnvironmentFile"):
        pattern = expand(service, setting, setting.value.removeprefix("-"))
        if not pattern.startswith("/"):
            service.remark(setting, "this file is left out, because systemd ignores a path that is not absolute")
        elif (
            _WILDCARD.search(pattern) and len(pattern) <= _MAX_PATTERN_LENGTH and (found := sorted(glob.glob(pattern)))
        ):
            service.remark(setting, "the wildcard is expanded only now, so a later file will not be read")
            files += [(setting, path) for path in found]
        elif setting.value.startswith("-") and not os.path.exists(pattern):
            service.remark(setting, "this optional file is left out, because it does not exist here")
        else:
            files.append((setting, pattern))
    for setting, path in files[:-1]:
        service.refuse(setting, f"the job would not read {path}, because it has one `env_file`", "merge the files")
    return files[-1] if files else None


def _read_env_file(service: Unit, setting: Setting, path: str, *, has_environment: bool) -> dict[str, str]:
    """Return the variables that systemd takes from the file, and name each line that the job will read otherwise."""
    try:
        found = parse_env_file(read_text_file(path))
    except PermissionError:
        service.refuse(setting, f"{path} cannot be checked", "repeat the command with sudo")
        return {}
    except OSError as error:
        order = "; `environment` will override it, unlike in systemd" if has_environment else ""
        unchecked = "so its quotes and backslashes are not checked"
        service.remark(setting, f"the file cannot be read here ({error.strerror}), {unchecked}{order}")
        return {}
    service.obstacles += [f"{path}:{line}: {text}" for line, text in found.differences]
    return found.variables


def _convert_directory(service: Unit, user: str | None) -> Iterator[tuple[str, Json]]:
    setting = service.get("Service", "WorkingDirectory")
    path = _read_text(service, "WorkingDirectory").removeprefix("-")
    if service.user is not None and path in ("", "~"):
        path = service.user.home
    if setting is not None and setting.value.startswith("-"):
        service.remark(setting, "a missing directory now fails the run")
    if setting is not None and path == "~" and user is not None:
        try:
            path = str(Path(f"~{user}").expanduser())
        except RuntimeError:
            raise NotConvertible(setting.place, f"the home of {user} is not known here; write its path") from None
    if path:
        yield "workingDirectory", path


def _convert_limits(service: Unit) -> Iterator[tuple[str, Json]]:
    kind = service.get("Service", "Type")
    start, whole = service.get("Service", "TimeoutStartSec", "TimeoutSec"), service.get("Service", "RuntimeMaxSec")
    if kind is not None and kind.value not in _PLAIN_TYPES:
        remedy = "keep the command in the foreground, with Type=oneshot"
        service.refuse(kind, f"a job only waits for its command to exit, unlike Type={kind.value}", remedy)
    # Only a oneshot service is starting for as long as it runs, and RuntimeMaxSec does not apply to it.
    timeout = start if kind is not None and kind.value == "oneshot" else whole
    stop = service.get("Service", "TimeoutStopSec", "TimeoutSec")
    for key, setting in (("executionTimeout", timeout), ("killTimeout", stop)):
        if setting is not None and (seconds := parse_span(setting)):
            yield key, math.ceil(seconds)
    if (memory := service.get("Service", "MemoryMax") or service.get("Service", "MemoryLimit")) is not None:
        if size := re.fullmatch(r"(0*+[1-9][0-9]*+(?:\.[0-9]++)?|0\.[0-9]++) ?([KMGT]?)B?", memory.value):
            yield "memoryLimit", f"{size[1]}{size[2]}{'iB' if size[2] else 'B'}"
        elif memory.value != "infinity":
            service.refuse(memory, f"the job would run without {memory.key}", "write a size such as 2G")
    if (nice := service.get("Service", "Nice")) is not None:
        if not re.fullmatch(r"[-+]?[0-9]{1,2}", nice.value):
            raise NotConvertible(nice.place, "Nice is not a number from -20 to 19")
        yield "priority", next(name for lowest, name in _PRIORITIES if int(nice.value) >= lowest)
