"""Calls the validators, which implement ``cronstable_check_config`` or ``cronstable_check_jobs``, through pluggy.

pluggy ends a call at the first exception, and does not tell which plugin gave a result. So each validator is registered
inside a guard, which notes the plugin of each problem and turns a failure into one more problem.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from types import SimpleNamespace
from typing import Final, cast

import pluggy

from cronstable.model.finding import Problem
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.discovery import DISABLED_VARIABLE, PluginInfo
from cronstable.plugin.errors import PluginError
from cronstable.plugin.hookspecs import CHECK_CONFIG, CHECK_JOBS, PROJECT, hookimpl

ARGUMENT_BY_HOOK: Final = {CHECK_CONFIG: "config", CHECK_JOBS: "jobs"}
"""The hooks of validators, each with the name of its required argument."""

type _Results = list[list[Problem]]
"""The result of a hook call: one list for each validator."""
type _OnFailure = Callable[[PluginInfo, BaseException], None]


class Validators:
    """The usable validators of one hook. ``tryfirst`` and ``trylast`` override their given order."""

    def __init__(self, validators: Sequence[tuple[PluginInfo, pluggy.HookImpl]] = (), hook: str = CHECK_CONFIG) -> None:
        self._validators = validators
        self._hook_name = hook
        manager = pluggy.PluginManager(PROJECT)
        # pluggy calls the last registered first, except among those with ``trylast``.
        last = [(plugin, validator) for plugin, validator in validators if validator.trylast]
        others = [(plugin, validator) for plugin, validator in validators if not validator.trylast]
        for plugin, validator in (*reversed(others), *last):
            make_guard = _guard_wrapper if validator.wrapper else _guard
            guard = make_guard(plugin, validator, ARGUMENT_BY_HOOK[hook])
            mark = hookimpl(wrapper=validator.wrapper, tryfirst=validator.tryfirst, trylast=validator.trylast)
            manager.register(SimpleNamespace(check=mark(guard)))
        self._hook = manager.hook.check if validators else None

    def select(self, is_wanted: Callable[[PluginInfo], bool]) -> Validators:
        """Return the validators of the wanted plugins."""
        return Validators([(plugin, each) for plugin, each in self._validators if is_wanted(plugin)], self._hook_name)

    def run(
        self, subject: object, on_failure: _OnFailure = lambda plugin, error: None, **optional: object
    ) -> Iterator[tuple[PluginInfo, Problem]]:
        """Yield the problems of a file or of all jobs, each with its plugin. ``on_failure`` gets each exception.

        A validator gets those of the ``optional`` arguments that it declares.
        """
        blame = _BlameTracker(on_failure)
        results: _Results = self._hook(subject=subject, optional=optional, blame=blame) if self._hook else []
        problems = [problem for result in results for problem in result]
        # A wrapper cannot remove a failure, because the configuration would go unchecked.
        problems += [failure for failure in blame.failures if failure not in problems]
        return ((blame.get_plugin(problem), problem) for problem in problems)


def iterate_result(result: object) -> Iterable[object]:
    """Return a hook's result as an iterable, treating None as empty."""
    if result is None:
        return ()
    if isinstance(result, Iterable) and not isinstance(result, str | bytes | Mapping):
        return result
    raise PluginError(f"a hook returned a {type(result).__name__}; it must yield, or return a list")


class _BlameTracker:
    """The plugin of each problem of one hook call."""

    def __init__(self, on_failure: _OnFailure) -> None:
        self._on_failure = on_failure
        self.failures: list[Problem] = []
        # Holding the problem keeps its id from being used again.
        self._by_id: dict[int, tuple[PluginInfo, Problem]] = {}

    def get_plugin(self, problem: Problem) -> PluginInfo:
        return self._by_id[id(problem)][0]

    def assign(self, plugin: PluginInfo, problem: object) -> Problem:
        """Assign a problem to ``plugin``, unless a wrapper only passes it on."""
        if not isinstance(problem, Problem):
            raise PluginError(f"it yielded a {type(problem).__name__}, not a Problem")
        if id(problem) not in self._by_id:
            problem = copy(problem)  # Two plugins may yield the same object.
            self._by_id[id(problem)] = plugin, problem
        return problem

    @contextmanager
    def catch_failure(self, plugin: PluginInfo, problems: list[Problem]) -> Iterator[None]:
        """Append a problem that names ``plugin`` if the block raises."""
        try:
            yield
        except (Exception, SystemExit) as error:  # noqa: BLE001  # third-party code can raise anything
            self._on_failure(plugin, error)
            failed = f"the check of plugin {plugin} failed: {describe_bug(error)}"
            hint = f"report it to the authors of {plugin.distribution}, or set {DISABLED_VARIABLE}={plugin.name}"
            self.failures.append(self.assign(plugin, Problem(path=(), message=failed, hint=hint)))
            problems.append(self.failures[-1])


def _keep_declared(validator: pluggy.HookImpl, arguments: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in arguments.items() if name in (*validator.argnames, *validator.kwargnames)}


def _guard(plugin: PluginInfo, validator: pluggy.HookImpl, argument: str) -> Callable[..., object]:
    def check(subject: object, optional: Mapping[str, object], blame: _BlameTracker) -> list[Problem]:
        problems: list[Problem] = []
        with blame.catch_failure(plugin, problems):
            arguments = {argument: subject, **_keep_declared(validator, optional)}
            for problem in iterate_result(validator.function(**arguments)):
                problems.append(blame.assign(plugin, problem))  # keeps those before a failure
        return problems

    return check


def _guard_wrapper(plugin: PluginInfo, wrapper: pluggy.HookImpl, argument: str) -> Callable[..., object]:
    def check(
        subject: object, optional: Mapping[str, object], blame: _BlameTracker
    ) -> Generator[None, _Results, _Results]:
        failure: list[Problem] = []
        with blame.catch_failure(plugin, failure):
            arguments = _keep_declared(wrapper, {argument: subject, **optional})
            steps = cast("Generator[object, object, object]", wrapper.function(**arguments))
            has_ended = object()
            if next(steps, has_ended) is has_ended:
                raise PluginError("its wrapper did not yield")
        results = yield
        if not failure:
            with blame.catch_failure(plugin, failure):
                # The wrapper gets copies, because it may fail after it has changed them.
                returned = _finish(steps, [list(result) for result in results])
                lists = ([each] if isinstance(each, Problem) else each for each in iterate_result(returned))
                return [[blame.assign(plugin, problem) for problem in iterate_result(each)] for each in lists]
        return [*results, failure]

    return check


def _finish(steps: Generator[object, object, object], results: _Results) -> object:
    """Resume a wrapper at its ``yield``, and return the results that it passes on."""
    try:
        steps.send(results)
    except StopIteration as stop:
        returned = stop.value
    else:
        steps.close()
        raise PluginError("its wrapper has a second yield")
    if returned is None:
        raise PluginError("its wrapper gave None; it must pass the results on")
    return returned
