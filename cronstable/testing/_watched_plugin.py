"""Loads configurations for the validator contract, and records the calls of one plugin's checks."""

import io
import os
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from copy import deepcopy
from dataclasses import dataclass
from tempfile import TemporaryFile
from typing import Any

from msgspec import structs

from cronstable.config.schema import compose
from cronstable.config.validation.validate import Validator
from cronstable.model.finding import Finding, Problem
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.hookspecs import CHECK_CONFIG, CHECK_JOBS
from cronstable.plugin.manager import PluginInfo, Plugins
from cronstable.plugin.validators import ARGUMENT_BY_HOOK, Validators
from cronstable.testing._loading import drop_other_checks, explain_missing, load_installed, load_texts


@dataclass(frozen=True, slots=True)
class Call:
    """One call of a hook. ``before`` and ``after`` are copies of its argument, in the shape of a YAML document."""

    hook: str
    before: dict[str, Any]
    after: dict[str, Any]
    problems: list[Problem]


class WatchedPlugin:
    """The installed plugin ``name``. ``calls`` are those of the last load, and ``rule`` is the whole schema."""

    def __init__(self, name: str) -> None:
        plugins = load_installed(lambda found: _find_usable(found, name) is not None)
        tested = _find_usable(plugins, name)
        names = [each.plugin.name for each in plugins.health if each.ok and ARGUMENT_BY_HOOK.keys() & set(each.hooks)]
        if tested is not None:
            assert name in names, (
                f"The plugin {name!r} is loaded, but implements neither {' nor '.join(ARGUMENT_BY_HOOK)}. Check the "
                "function's name and its `@hookimpl`. With `optionalhook=True`, the host ignores a misspelled name."
            )
        assert name in names, explain_missing("validator with the entry point", name, names, plugins)
        plugins = drop_other_checks(plugins, tested)
        self.calls: list[Call] = []
        self.rule = Validator(compose(plugins)).rule
        self._plugins = structs.replace(
            plugins,
            validators=_Recorder(plugins.validators, CHECK_CONFIG, name, self.calls),
            job_validators=_Recorder(plugins.job_validators, CHECK_JOBS, name, self.calls),
        )

    @property
    def problems(self) -> list[Problem]:
        """The plugin's problems in the last load."""
        return [problem for call in self.calls for problem in call.problems]

    def load(self, files: Mapping[str, str]) -> tuple[Finding, ...]:
        """Validate the files offline. Return the findings of the plugin and of the host."""
        self.calls.clear()
        return load_texts(files, self._plugins, os.environ, offline=True).findings


@dataclass(frozen=True, slots=True)
class _Recorder:
    """Takes the place of ``Validators``. It passes on only the problems of the plugin ``name``."""

    real: Validators
    hook: str
    name: str
    calls: list[Call]

    def run(self, subject: object, **optional: object) -> Iterator[tuple[PluginInfo, Problem]]:
        before = _copy_as_document(subject)
        with _capture_output() as printed:
            found = [each for each in self.real.run(subject, self._fail, **optional) if each[0].name == self.name]
        assert not printed.getvalue(), (
            f"The check has printed {printed.getvalue()!r:.200}, which spoils the output of commands, such as their "
            "JSON. Yield a Problem instead, and capture the output of a program."
        )
        problems = [problem for _, problem in found]
        for problem in problems:
            # The loader would fail on these.
            assert isinstance(problem.path, tuple), (
                f"{problem}: write the path as a tuple, such as ('jobs', 0, 'name')."
            )
            assert isinstance(problem.message, str), f"{problem}: pass the message as text."
        self.calls.append(Call(self.hook, before, _copy_as_document(subject), problems))
        return iter(found)

    def _fail(self, plugin: PluginInfo, error: BaseException) -> None:
        if plugin.name == self.name:
            remedy = "Yield a Problem or nothing for this input, and change nothing in it"
            bug = describe_bug(error)
            raise AssertionError(f"The check raised {bug}, which refuses the configuration. {remedy}.") from error


@contextmanager
def _capture_output() -> Iterator[io.StringIO]:
    """Collect what Python prints in the block. At its end, add what has gone to the descriptors, as from a program."""
    printed = io.StringIO()
    with TemporaryFile() as file, redirect_stdout(printed), redirect_stderr(printed), ExitStack() as undo:
        for fd in (1, 2):
            original = os.dup(fd)
            undo.callback(os.close, original)
            undo.callback(os.dup2, original, fd)
            os.dup2(file.fileno(), fd)
        yield printed
        file.seek(0)
        printed.write(file.read().decode(errors="replace"))


def _find_usable(plugins: Plugins, name: str) -> PluginInfo | None:
    return next((each.plugin for each in plugins.health if each.ok and each.plugin.name == name), None)


def _copy_as_document(subject: Any) -> dict[str, Any]:
    if isinstance(subject, Mapping):
        return deepcopy({**subject, "jobs": list(subject.get("jobs", ()))})
    return deepcopy({"jobs": [{**job.options.raw, "name": job.name, "command": job.command} for job in subject]})
