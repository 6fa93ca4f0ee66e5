"""Names the variables of jobs that cannot get the value that their author expects."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from cronstable.config.jobs import JobCollector
from cronstable.config.merge import Layer, find_variable, locate
from cronstable.config.shell_text import is_variable
from cronstable.cron.clock_changes import UTC_NAMES
from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import Job, JobOptions

_RUN_VARIABLE: Final = re.compile(r"CRONSTABLE_(JOB_NAME|SCHEDULED_AT|OCCURRENCE_ID|ATTEMPT|RUN_ID|NODE|CATCHUP|FENCE)")
_PLACEHOLDER: Final = re.compile(r"\{\{ *(?:params\.)?(\w+) *\}\}")
_ARGUMENT: Final = re.compile(r"(?:--?[\w-]+=|[\w./-]*/)?\$\{?(\w+)\}?(?:[/.-][\w./-]*)?")
_EXPANDING_PROGRAM: Final = re.compile(r"(.*/)?(\w{0,2}sh|powershell|su|runuser|envsubst|watch|parallel)(\.exe)?")
_HOME: Final = re.compile(r"(?:^|:)~/")
_DIRECTORY: Final = ("workingDirectory",)
_RUNNER_HINT: Final = "read it where the runner passes it on, such as in a container or in the template of an HTTP body"

type _References = Sequence[tuple[KeyPath, str]]


class VariableChecks(Struct):
    """Compares the variables of each YAML job with those that its values refer to."""

    job_set: JobCollector
    environ: Mapping[str, str]
    _references: dict[tuple[str, KeyPath], list[tuple[KeyPath, str]]] = field(default_factory=dict)

    def add_file(self, file: str, references: _References) -> None:
        """Keep the ``${...}`` references of a file by the job or ``defaults`` that has them."""
        for path, name in references:
            length = 2 if path[0] == "jobs" else 1
            self._references.setdefault((file, path[:length]), []).append((path[length:], name))

    def check(self, jobs: Sequence[Job]) -> None:
        """Report the advisories for these jobs."""
        by_options: dict[int, list[tuple[str, Problem]]] = {}
        for job in jobs:
            options = job.options
            is_first = id(options) not in by_options
            if is_first:
                by_options[id(options)] = list(_check_environment(options))
            for name, problem in by_options[id(options)]:
                self._report_variable(job, name, problem)
            for problem in _check_command(job):
                self.job_set.report_once(self.job_set.list_layers(job.name)[0], problem)
            if (unfilled := _check_placeholders(options.working_directory or "", options, _DIRECTORY)) is not None:
                layers = self.job_set.list_layers(job.name)
                self.job_set.report_once(locate(layers, _DIRECTORY)[0], unfilled)
            self._check_secret_files(job)
            if self._references or len(options.environment) > 1:
                self._check_layers(job, with_defaults=is_first)

    def _check_secret_files(self, job: Job) -> None:
        """Report the secret files of ``defaults`` that the job's runner does not get. Its own are errors."""
        if job.runner is None or self.job_set.options.plugins.runners[job.runner].descriptor.secret_variables:
            return
        for name, _ in job.options.secret_files:
            found = find_variable(self.job_set.list_layers(job.name), name)
            if found is not None and found[0].is_defaults:
                message = f"{name} does not reach the jobs of `{job.runner}`, which takes no secret variable"
                problem = _advise(("environment", found[1]), message, "move the entry to the jobs that use it")
                self.job_set.report_once(found[0], problem)

    def _report_variable(self, job: Job, name: str, problem: Problem) -> None:
        layers = self.job_set.list_layers(job.name)
        # Other jobs may use the entry of `defaults` that a parameter replaces.
        if (found := find_variable(layers[:1] if name in job.options.params else layers, name)) is not None:
            self.job_set.report_once(found[0], _advise(("environment", found[1]), problem.message, problem.hint))

    def _check_layers(self, job: Job, *, with_defaults: bool) -> None:
        layers = self.job_set.list_layers(job.name)
        for layer in layers if with_defaults else layers[:1]:
            for path, name in self._references.get((layer.document.file, layer.prefix), ()):
                if (problem := self._check_reference(job, layers, path, name)) is not None:
                    self.job_set.report_once(layer, problem)
            names = layer.list_variables()
            last = {name: step for step, name in names.items()}
            for step, key in names.items():
                if step != last[key]:
                    message = f"this value of {key} has no effect, because a later entry has the same key"
                    self.job_set.report_once(layer, _advise(("environment", step), message, "remove one of them"))

    def _check_reference(self, job: Job, layers: Sequence[Layer], path: KeyPath, name: str) -> Problem | None:
        options, reads = job.options, f"`${{{name}}}` reads the daemon's environment when the file is read"
        hint = f'use "${name}" in `command`' if job.runner is None else _RUNNER_HINT
        if name in options.params and path[:1] != ("params",):
            return _advise(path, f"{reads}, and not the parameter {name}", hint)
        if name in self.environ:
            return None
        if _RUN_VARIABLE.fullmatch(name) or name in ("CRONSTABLE_SCHEDULED_DATE", "CRONSTABLE_TIMEZONE"):
            return _advise(path, f"{reads}, and not the variable of a run", hint)
        if (found := find_variable(layers, name)) is not None:
            layer, step = found
            references = self._references.get((layer.document.file, layer.prefix), ())
            # An entry may take its own value from the daemon's variable of the same name.
            if not any(place[:2] == ("environment", step) and used == name for place, used in references):
                return _advise(path, f"{reads}, and not the job's `environment`", f"write the whole value, or {hint}")
        elif name in self.job_set.options.env_names.get(options.env_file or "", ()):
            return _advise(path, f"{reads}, and not the job's `env_file`", f"write the whole value, or {hint}")
        return None


def _check_environment(options: JobOptions) -> Iterator[tuple[str, Problem]]:
    """Yield each problem of an entry, with the name of its variable."""
    for name, value in options.environment:
        if name in options.params:
            message = f"this value has no effect, because the parameter {name} replaces it"
            yield name, _advise((), message, "make it the parameter's `default`")
        elif _RUN_VARIABLE.fullmatch(name) and name != "CRONSTABLE_FENCE":
            yield name, _advise((), f"this value has no effect, because each run sets {name}", "rename it")
        elif name in ("TZ", "CRON_TZ") and "${" in f"{value} {options.timezone}":
            continue  # Offline, an unset variable stays in the text.
        elif name == "CRON_TZ" and value != options.timezone:
            yield name, _advise((), "`CRON_TZ` sets a time zone only in a crontab", "use the job key `timezone`")
        elif name == "TZ" and options.timezone is None and options.utc and value not in UTC_NAMES:
            message = "`TZ` sets the time zone of the command, and the schedule stays in UTC"
            yield name, _advise((), message, f"add `timezone: {value}`, or `timezone: UTC` to keep the times")
        elif _HOME.search(value):
            yield name, _advise((), "`~` is not expanded", "write the whole path, or `${HOME}` for the daemon's home")
        elif (problem := _check_placeholders(value, options, ())) is not None:
            yield name, problem


def _check_command(job: Job) -> Iterator[Problem]:
    """Yield the references in a command that nothing expands. ``check_arguments`` covers parameters in a list."""
    options = job.options
    if isinstance(job.command, str):
        if job.runner is None and (problem := _check_placeholders(job.command, options, ("command",))) is not None:
            yield problem
        return
    for i, word in enumerate(job.command):
        if _EXPANDING_PROGRAM.fullmatch(word):
            return
        found = _ARGUMENT.fullmatch(word) if "$" in word else None
        if found is None or found[1] in options.params:
            continue
        # Many programs have placeholders of their own, such as `${1}` or `${Version}`.
        if ("{" in word and found[1].isupper()) or is_variable(found[1], dict(options.environment)):
            message = f"the variable {found[1]} is not filled in, because a list runs without a shell"
            yield _advise(("command", i), message, "write the command as one string")


def _check_placeholders(text: str, options: JobOptions, path: KeyPath) -> Problem | None:
    """Advise against ``{{ name }}`` for one of the job's parameters in a value that is no template."""
    if "{{" not in text:
        return None
    name = next((name for name in _PLACEHOLDER.findall(text) if name in options.params), None)
    if name is None:
        return None
    message = f"the parameter {name} is not filled in, because this value is no template"
    return _advise(path, message, f'use "${name}" in `command`')


def _advise(path: KeyPath, message: str, hint: str | None) -> Problem:
    return Problem(path, message, Severity.ADVISORY, hint=hint)
