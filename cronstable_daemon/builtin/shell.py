"""The ``shell`` reporter, which runs a command with the report in its environment variables."""

import os
import re
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct

from cronstable.api import InvalidSettings, Json, NotifierBackend, Problem, Seconds, Section, hookimpl
from cronstable.builtin.sections import reporter
lazy from cronstable.api import Host, Message, NotDelivered, Notifier, template_variables

_TERMINATION_TIME: Final[Seconds] = 10.0
"""Seconds that it can take to terminate a command after its timeout."""
_MAX_VALUE_BYTES: Final = 127 << 10
"""Linux starts no process if the name and the value of one variable have more than 128 KiB."""
_YACRON_VARIABLES: Final = re.compile(
    r"FAILED|FAIL_REASON|JOB_(NAME|COMMAND|SCHEDULE)|RETCODE|STD(OUT|ERR)(_TRUNCATED)?"
)
"""The variables that are also set with yacron's prefix."""

SCHEMA = reporter(
    "shell",
    "Report by running a command. It gets the details in `CRONSTABLE_*` variables.",
    [{"command": "logger failed"}],
    command={
        "type": ["string", "array", "null"],
        "items": {"type": "string"},
        "description": "The command to run. A string runs in the shell. A list runs without a shell.",
    },
    shell={"type": "string", "description": "The shell that runs a string command. Defaults to /bin/sh."},
    timeout={
        "type": "number",
        "format": "seconds",
        "exclusiveMinimum": 0,
        "default": 60,
        "description": "Seconds after which the command's process group is terminated.",
    },
)


class ShellSettings(Struct, frozen=True):
    """The parsed ``shell`` section."""

    argv: tuple[str, ...]
    timeout: Seconds


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Provide the ``shell`` reporter."""
    yield NotifierBackend(
        name="shell",
        factory="cronstable_daemon.builtin.shell:make",
        schema=SCHEMA,
        parse=parse,
        list_variables=list_variables,
        unmuted_hooks=("onFailure", "onPermanentFailure", "onLate"),  # The command of a hook may clean up.
    )


def parse(section: Section) -> ShellSettings | None:
    """Parse the section, or return None if it has no command. Raises ``InvalidSettings``."""
    command, timeout = section.get("command"), section.get("timeout")
    argv: tuple[str, ...] = ()
    if isinstance(command, str):
        argv = (str(section.get("shell") or "/bin/sh"), "-c", command)
    elif isinstance(command, list):
        argv = tuple(str(word) for word in command)
    if any("\0" in word for word in argv):
        raise InvalidSettings([Problem(("command",), "contains a NUL character")])
    if not argv or not argv[-1].strip():
        return None
    return ShellSettings(argv, float(timeout) if isinstance(timeout, int | float) else 60.0)


def list_variables(settings: ShellSettings) -> list[str]:
    """Return the variables that the command names. What a script reads cannot be known."""
    names = re.findall(r"\b(?:CRONSTABLE|YACRON)_(\w+)", " ".join(settings.argv))
    return ["success" if name == "FAILED" else name.lower() for name in names]


def make(settings: object, host: Host) -> Notifier:
    """Create the notifier."""
    assert isinstance(settings, ShellSettings)
    return Shell(settings, host)


class Shell:
    """Runs a command for each report. Implements ``Notifier`` and ``HasSendTimeout``."""

    def __init__(self, settings: ShellSettings, host: Host) -> None:
        self._settings = settings
        self._host = host

    @property
    def longest_send(self) -> Seconds:
        """The command's timeout plus the time needed to terminate it, in seconds."""
        return self._settings.timeout + _TERMINATION_TIME

    async def send(self, message: Message) -> str:
        """Run the command. Raise ``NotDelivered`` unless it exits with 0 before its timeout.

        A command may do more than send, so it runs again only if it asks for that with the exit code 75.
        """
        env = add_yacron_names(build_environment(template_variables(message)))
        try:
            end = await self._host.processes.run(self._settings.argv, env=env, timeout=self._settings.timeout)
        except OSError as error:
            raise NotDelivered(str(error)) from None
        # The host masks the output, and then shortens it.
        detail = f"\n{end.output.decode('utf-8', 'replace')}" if end.output else ""
        if end.timed_out:
            raise NotDelivered(f"the command was terminated after {self._settings.timeout:g} s{detail}")
        if end.exit_code != 0:
            raise NotDelivered(f"the command ended with {end.exit_code}{detail}", retry=end.exit_code == os.EX_TEMPFAIL)
        return "the command ended with 0"


def build_environment(variables: Mapping[str, Json]) -> dict[str, str]:
    """Return the ``CRONSTABLE_*`` variables for the command. Missing values become empty strings."""
    tags = variables["tags"]
    jobs = variables["jobs"]
    values = {
        "EVENT": variables["event"],
        "SUBJECT": variables["subject"],
        "MESSAGE": variables["short_message"],
        "JOBS": "\n".join(map(str, jobs)) if isinstance(jobs, list) else None,
        "FAILED": "0" if variables["success"] else "1",
        "FAIL_REASON": variables["fail_reason"],
        "FAIL_TEXT": variables["fail_text"],
        "JOB_NAME": variables["name"],
        "JOB_COMMAND": variables["command"],
        "JOB_SCHEDULE": variables["schedule"],
        "JOB_DESCRIPTION": variables["description"],
        "JOB_TAGS": ",".join(map(str, tags)) if isinstance(tags, list) else "",
        "RETCODE": variables["exit_code"],
        "HOST": variables["host"],
        "RUN_ID": variables["run_id"],
        "HANDLE": variables["handle"],
        "ATTEMPT": variables["attempt"],
        "STARTED_AT": variables["started_at"],
        "CPU_SECONDS": variables["cpu_seconds"],
        "MAX_RSS_BYTES": variables["max_rss_bytes"],
        "SLA_CHECK": variables["sla_check"],
        "SLA_THRESHOLD_SECONDS": variables["threshold_seconds"],
        "SLA_OBSERVED_SECONDS": variables["observed_seconds"],
        "LAST_SUCCESS_AT": variables["last_success_at"],
        "ALERT": variables["alert"],
        "STREAK": variables["streak"],
        "FAILING_SINCE": variables["failing_since"],
        "UNDONE": variables["undone"],
    }
    for stream in ("stdout", "stderr"):
        kept = str(variables[stream] or "")
        values[stream.upper()] = kept
        values[f"{stream.upper()}_TRUNCATED"] = "1" if variables[f"{stream}_truncated"] else "0"
    return {f"CRONSTABLE_{key}": _format_value(value) for key, value in values.items()}


def add_yacron_names(env: Mapping[str, str]) -> dict[str, str]:
    """Return ``env`` plus the ``YACRON_*`` variables, which commands written for yacron read."""
    values = {name.removeprefix("CRONSTABLE_"): value for name, value in env.items()}
    return {**env, **{f"YACRON_{key}": value for key, value in values.items() if _YACRON_VARIABLES.fullmatch(key)}}


def _format_value(value: Json) -> str:
    """Return the text of a value, changed so that an environment can hold it."""
    text = "" if value is None else str(value).replace("\0", "\ufffd")
    data = text.encode("utf-8", "replace")
    if len(data) <= _MAX_VALUE_BYTES:
        return text
    return data[:_MAX_VALUE_BYTES].decode("utf-8", "ignore") + " [...]"
