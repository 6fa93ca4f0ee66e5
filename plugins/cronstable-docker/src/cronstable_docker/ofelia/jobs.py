"""Converts one of ofelia's jobs."""

from typing import Any, Final

from cronstable.api import InvalidSettings, is_printable, is_secret_variable
from cronstable_docker.ofelia.entries import Entry, NotConvertible, Value
from cronstable_docker.ofelia.schedules import convert_schedule, parse_duration
from cronstable_docker.ofelia.words import escape, split_command, translate_variables
from cronstable_docker.settings import parse

_BOOLEANS: Final = dict.fromkeys(("true", "t", "1", "yes", "on"), True) | dict.fromkeys(
    ("false", "f", "0", "no", "off"), False
)
_REPLACEMENTS: Final = {
    "smtp-": "set up `onFailure.report.mail`",
    "email-": "set up `onFailure.report.mail`",
    "mail-": "set up `onFailure.report.mail`",
    "slack-": "set up `onFailure.report.webhook`",
    "save-": "set `archiveOutput: true`",
}
"""What replaces the options with each prefix."""
_OPERATORS: Final = ("&&", "||", ";", "|", ">", "<")


def list_unused(entry: Entry, *, is_start: bool = False) -> list[str]:
    """Return a remark for each option that is left. It never has the value, which may be a secret."""
    remarks = []
    for key, values in entry.options.items():
        otherwise = "; the container is started as it is, as in ofelia" if is_start else ""
        instead = next((f"; {text}" for prefix, text in _REPLACEMENTS.items() if key.startswith(prefix)), otherwise)
        remarks.append(f"{values[0].place}: {key} is not kept{instead}")
    return remarks


class Conversion:
    """Takes the options out of an entry, and builds a job whose text is ready for the daemon's expansion."""

    def __init__(self, entry: Entry, five_columns: str | None) -> None:
        self._entry, self._five_columns = entry, five_columns
        containers = entry.options.get("container")
        # ofelia then starts the container as it is, and ignores the options that describe a new one.
        self._is_start = entry.kind == "job-run" and containers is not None and bool(containers[-1].text.strip())
        self.remarks: list[str] = []

    def run(self) -> dict[str, Any]:
        """Return the job, or raise ``NotConvertible``."""
        entry = self._entry
        if not entry.name.strip() or not is_printable(entry.name):
            raise NotConvertible(entry.place, "the job needs a printable name")
        work = self._convert_work()
        job = {"name": escape(entry.name), **self._convert_schedule(), **work}
        values = [] if self._is_start else self._take_all("environment")
        if environment := [self._convert_variable(value) for value in values]:
            job["environment"] = list({item["key"]: item for item in environment}.values())
        if self._take_boolean("no-overlap"):
            job["concurrencyPolicy"] = "Forbid"
        if (limit := self._take("max-runtime")) is not None:
            job["executionTimeout"] = self._parse_duration(limit)
        if self._take_boolean("enabled") is False or entry.is_ignored:
            job["enabled"] = False
        if self._take_boolean("tty") and not self._is_start:
            self.remarks.append(f"{entry.place}: tty is not kept; the job gets no terminal")
        self.remarks += list_unused(entry, is_start=self._is_start)
        return job

    def _convert_work(self) -> dict[str, Any]:
        entry = self._entry
        if entry.kind == "job-local":
            return _drop_unset(command=self._require_command(), workingDirectory=self._take_text("dir"))
        if self._is_start:
            return {"docker": self._check({"container": self._require("container")})}
        if entry.kind == "job-exec":
            section = self._convert_exec()
        elif entry.kind in ("job-run", "job-service-run"):
            section = self._convert_run()
        else:
            raise NotConvertible(entry.place, f"{entry.kind} is not a kind of job that can be converted")
        # Unlike Docker, ofelia does not use the image's user.
        section["user"] = self._take_text("user") or "root"
        section |= _drop_unset(working_dir=self._take_text("working-dir"), project=entry.project)
        return {"docker": self._check(section)}

    def _convert_exec(self) -> dict[str, Any]:
        place = {"service": self._entry.service} if self._entry.service else {"container": self._require("container")}
        return place | {"command": self._require_command()}

    def _convert_run(self) -> dict[str, Any]:
        entry = self._entry
        if entry.kind == "job-service-run":
            self.remarks.append(
                f"{entry.place}: {entry.name} runs as a container on one engine, not as a Swarm service"
            )
        if self._take_boolean("delete") is False:
            self.remarks.append(f"{entry.place}: delete=false is not kept; the container is removed after its run")
        if (pull := self._take_boolean("pull")) is None and entry.kind == "job-run":
            self.remarks.append(f"{entry.place}: ofelia pulls before each run; for that, set `pull_policy: always`")
        network, entrypoint = self._take_text("network"), self._take_words("entrypoint")
        is_mode = network in ("host", "none", "bridge")
        return _drop_unset(
            image=self._require("image"),
            entrypoint=entrypoint,
            command=self._take_words("command") or None,
            volumes=[self._expand(value) for value in self._take_all("volume")] or None,
            volumes_from=[f"container:{self._expand(value)}" for value in self._take_all("volumes-from")] or None,
            networks=[network] if network and not is_mode else None,
            network_mode=network if is_mode else None,
            hostname=self._take_text("hostname"),
            pull_policy="always" if pull else None,
        )

    def _check(self, section: dict[str, Any]) -> dict[str, Any]:
        """Return the section, unless the daemon would refuse it. Values with variables cannot be checked yet."""
        unknown = [key for key, value in section.items() if key != "command" and "${" in str(value)]
        stand_ins = {key: key for key in unknown if key in ("image", "container")}
        try:
            parse({key: value for key, value in section.items() if key not in unknown} | stand_ins)
        except InvalidSettings as error:
            problem = error.problems[0]
            key = problem.path[0] if problem.path else "docker"
            hint = f" ({problem.hint})" if problem.hint else ""
            raise NotConvertible(self._entry.place, f"{key}: {problem.message}{hint}") from None
        return section

    def _convert_schedule(self) -> dict[str, Any]:
        if (value := self._take("schedule")) is None:
            raise NotConvertible(self._entry.place, "schedule is missing")
        try:
            keys, remark = convert_schedule(self._get_literal(value), self._five_columns)
        except ValueError as error:
            raise NotConvertible(value.place, str(error)) from None
        self.remarks += [f"{value.place}: {remark}"] if remark else []
        return keys

    def _convert_variable(self, value: Value) -> dict[str, str]:
        name, equals, text = self._expand(value).partition("=")
        if not name or not equals or name.startswith("["):
            raise NotConvertible(value.place, 'write a variable as NAME=VALUE, and several as ["A=1", "B=2"]')
        if is_secret_variable(name, text) and "${" not in text:
            self.remarks.append(f"{value.place}: the output has the value of {name}; consider ${{{name}}} in its place")
        return {"key": name, "value": text}

    # -- options ------------------------------------------------------------------------------------------------------

    def _take_all(self, key: str) -> list[Value]:
        return [value for value in self._entry.options.pop(key, []) if value.text]

    def _take(self, key: str) -> Value | None:
        return self._entry.options.pop(key)[-1] if key in self._entry.options else None

    def _take_text(self, key: str) -> str | None:
        value = self._take(key)
        return None if value is None else self._expand(value).strip() or None

    def _require(self, key: str) -> str:
        if (text := self._take_text(key)) is None:
            raise NotConvertible(self._entry.place, f"{key} is missing")
        return text

    def _take_boolean(self, key: str) -> bool | None:
        if (value := self._take(key)) is None:
            return None
        if (answer := _BOOLEANS.get(self._get_literal(value).strip().lower())) is None:
            raise NotConvertible(value.place, f"{key} must be true or false")
        return answer

    def _take_words(self, key: str) -> list[str] | None:
        if (value := self._take(key)) is None:
            return None
        words = split_command(self._get_literal(value))
        if any(word.startswith(_OPERATORS) for word in words):
            remark = "ofelia uses no shell, so |, > and && are plain arguments; write the command as a string for one"
            self.remarks.append(f"{value.place}: {remark}")
        return words

    def _require_command(self) -> list[str]:
        if not (words := self._take_words("command")) or not words[0]:
            raise NotConvertible(self._entry.place, "command is missing")
        return words

    def _parse_duration(self, value: Value) -> int:
        try:
            return parse_duration(self._get_literal(value).strip())
        except ValueError as error:
            raise NotConvertible(value.place, str(error)) from None

    def _expand(self, value: Value) -> str:
        """Return a value for a key in which the daemon expands variables."""
        text, names = self._translate(value)
        if names:
            self.remarks.append(f"{value.place}: set {', '.join(names)} in the daemon's environment")
        return text

    def _get_literal(self, value: Value) -> str:
        """Return a value that must be known now, such as a command."""
        text, names = self._translate(value)
        if names:
            message = f"Compose puts the variable {names[0]} here; import the output of `docker compose config`"
            raise NotConvertible(value.place, message)
        return text.replace("$$", "$")

    def _translate(self, value: Value) -> tuple[str, list[str]]:
        try:
            return translate_variables(value.text) if self._entry.has_variables else (escape(value.text), [])
        except ValueError as error:
            raise NotConvertible(value.place, f"{error}; import the output of `docker compose config`") from None


def _drop_unset(**keys: object) -> dict[str, Any]:
    return {key: value for key, value in keys.items() if value is not None}
