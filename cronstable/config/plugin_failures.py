"""Turns a plugin's exception into problems. A missing library is this machine's problem, which ``--offline`` skips."""

from cronstable.config.problems import MachineProblem, prefix_paths
from cronstable.model.finding import KeyPath, Problem
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.discovery import PluginInfo
from cronstable.plugin.errors import FactoryError, InvalidSettings


def describe_plugin_failure(path: KeyPath, plugin: PluginInfo, error: BaseException) -> list[Problem]:
    """Return the problems of the section at ``path``, for which a plugin has raised ``error``."""
    library = _name_missing_library(plugin, error)
    hint = f"report it to the authors of {plugin.distribution}"
    if library is not None:
        hint = f"install the dependencies of {plugin.distribution} into cronstable's environment"
    elif isinstance(error.__cause__ or error, ImportError):
        hint = f"check the versions of its dependencies, or {hint}"
    match error:
        case InvalidSettings():
            problems = prefix_paths(path, error.problems)
        case FactoryError():
            problems = [Problem(path, str(error), hint=hint)]
        case ImportError() | SyntaxError(filename=str()):
            problems = [Problem(path, f"plugin {plugin} cannot be used: {describe_bug(error)}", hint=hint)]
        case _:
            # The text of another exception may quote a secret.
            problems = [
                Problem(path, f"plugin {plugin} failed on this section: {describe_bug(error, with_text=False)}")
            ]
    if library is None:
        return problems
    subject = f"{library}, which plugin {plugin} needs"
    return [
        MachineProblem(each.path, each.message, each.severity, hint=each.hint, subject=subject) for each in problems
    ]


def _name_missing_library(plugin: PluginInfo, error: BaseException) -> str | None:
    """Return None unless a library is absent. The plugin's own modules fail on every machine."""
    cause = error if isinstance(error, ImportError) else error.__cause__
    if not isinstance(cause, ImportError):
        return None
    if cause.name is None:
        return "a library"  # For example, psycopg gives no name if libpq is missing.
    if not isinstance(cause, ModuleNotFoundError):
        return None  # The library is installed, but lacks a name or does not work.
    own = ["cronstable", plugin.module]
    if isinstance(error, FactoryError):
        own.append(error.target)
    return None if _get_package(cause.name) in map(_get_package, own) else f"the library {cause.name}"


def _get_package(target: str) -> str:
    return target.partition(":")[0].partition(".")[0]
