"""The schema of a job's ``ssh`` section, and its parser."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from cronstable.api import InvalidSettings, JobOptions, JsonSchema, Problem, Seconds

_NAME: Final = "[A-Za-z0-9_][A-Za-z0-9_.-]*"
HOST: Final = f"(?:{_NAME}@)?(?:{_NAME}|(?:[0-9A-Fa-f]*:){{2,7}}[0-9A-Fa-f.]*)"
"""A name or an address, with an optional user. It is safe as an argument, in a ``ProxyCommand`` and as a file name."""
VARIABLE: Final = re.compile("[A-Za-z_][A-Za-z0-9_]*")
LOST_AFTER: Final = 300

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/2.6/jobs.ssh.json",
    "title": "jobs[].ssh",
    "description": "Runs the job on one of several other machines, through OpenSSH's client.",
    "type": "object",
    "additionalProperties": False,
    "required": ["hosts", "command"],
    "properties": {
        "hosts": {
            "description": "The hosts to try in order, each as `[USER@]HOST`.",
            "type": "array",
            "items": {"type": "string", "maxLength": 255},
            "minItems": 1,
            "maxItems": 32,
            "examples": [["db1", "db2"]],
        },
        "command": {
            "description": "The program and its arguments. A string runs in /bin/sh.",
            "type": ["string", "array"],
            "items": {"type": "string"},
            "examples": ["/opt/shop/backup"],
        },
        "configFile": {
            "description": "OpenSSH's configuration, relative to this file. By default, that of the daemon's user.",
            "type": "string",
            "format": "config-file",
            "minLength": 1,
            "examples": ["ssh/config"],
        },
        "deploymentId": {
            "description": "Names this site among those that share an account. By default, the daemons choose a name.",
            "type": "string",
            "minLength": 1,
            "examples": ["staging"],
        },
        "lostAfter": {
            "description": "Seconds of silence from its host after which a run counts as interrupted.",
            "type": "number",
            "format": "seconds",
            "minimum": 1,
            "default": LOST_AFTER,
            "examples": [600],
        },
    },
    "examples": [{"hosts": ["db1", "db2"], "command": "/opt/shop/backup"}],
}


class Settings(Struct, frozen=True):
    """A parsed section."""

    hosts: tuple[str, ...]
    argv: tuple[str, ...]
    config_file: str | None
    lost_after: Seconds
    deployment: str | None


def parse(section: Mapping[str, Any]) -> Settings:
    """Parse a validated section, or raise ``InvalidSettings``."""
    hosts, command = section["hosts"], section["command"]
    if problems := [*_check_hosts(hosts), *_check_command([command] if isinstance(command, str) else command)]:
        raise InvalidSettings(problems)
    argv = ("/bin/sh", "-c", command) if isinstance(command, str) else tuple(command)
    lost_after = section.get("lostAfter", LOST_AFTER)
    return Settings(tuple(hosts), argv, section.get("configFile"), lost_after, section.get("deploymentId"))


def describe(settings: Settings) -> str:
    """Return the line that is shown in place of a command."""
    return f"SSH to {' or '.join(settings.hosts)}"


def check_job(settings: Settings, job: JobOptions) -> Iterator[Problem]:
    """Yield the job's variables that a shell cannot set."""
    for name, _ in (*job.environment, *job.secret_files):
        if not VARIABLE.fullmatch(name):
            hint = "use only letters, digits and `_` in its name, or set it with `env` in `ssh.command`"
            yield Problem(("environment",), f"the host's shell cannot set the variable {name!r}", hint=hint)


def _check_hosts(hosts: Sequence[str]) -> Iterator[Problem]:
    for i, host in enumerate(hosts):
        if not re.fullmatch(HOST, host):
            hint = "write one `[USER@]HOST` in each item, and put a port or an option into OpenSSH's configuration"
            yield Problem(("hosts", i), "is not the name of a host", hint=hint)
        elif host in hosts[:i]:
            yield Problem(("hosts", i), f"`{host}` is listed twice", hint="remove it, or name another host")


def _check_command(words: Sequence[str]) -> Iterator[Problem]:
    if not words or not words[0].strip() or words[0].startswith("-"):
        yield Problem(("command",), "names no program", hint="begin it with the program to run on the host")
    elif any("\0" in word for word in words):
        yield Problem(("command",), "contains a NUL character", hint="remove that character")
