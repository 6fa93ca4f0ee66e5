"""The names of ``cronstable.api`` and ``cronstable.testing``, and the example of each hook."""

import ast
import inspect
import textwrap
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

import cronstable.api
import cronstable.testing
from cronstable.plugin import hookspecs
from cronstable.plugin.manager import load_plugins

HOOKS: dict[str, Callable[..., object]] = {
    name: value
    for name, value in vars(hookspecs).items()
    if name.startswith("cronstable_") and inspect.isfunction(value)
}


@pytest.mark.parametrize("module", [cronstable.api, cronstable.testing])
def test_every_name_is_imported_lazily_and_exported_to_type_checkers(module) -> None:
    imports = [node for node in ast.parse(inspect.getsource(module)).body if isinstance(node, ast.ImportFrom)]
    exported = [alias.name for node in imports for alias in node.names if node.is_lazy and alias.asname == alias.name]
    assert sorted(exported) == module.__all__
    for name in exported:
        getattr(module, name)


def test_the_api_has_no_other_name() -> None:
    with pytest.raises(AttributeError, match=r"module 'cronstable.api' has no attribute 'Daemon'"):
        getattr(cronstable.api, "Daemon")  # noqa: B009


def read_example(hook: str) -> str:
    """Return the example plugin in the docstring of a hook."""
    documentation = inspect.getdoc(HOOKS[hook]) or ""
    _, found, example = documentation.partition("A whole plugin::\n")
    assert found, f"the docstring of {hook} has no whole plugin"
    return textwrap.dedent(example)


@pytest.mark.parametrize("hook", sorted(HOOKS))
def test_the_example_plugin_of_each_hook_loads(hook: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    module = f"documented_{hook}"
    schema = {"$id": "urn:x", "type": "object", "additionalProperties": False, "examples": [{}]}
    (tmp_path / f"{module}.py").write_text(f"SCHEMA = {schema!r}\n{read_example(hook)}")
    metadata = tmp_path / f"{module}-1.0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: documented\nVersion: 1.0\n")
    (metadata / "entry_points.txt").write_text(f"[cronstable.plugins]\ndocumented = {module}\n")
    monkeypatch.syspath_prepend(tmp_path)
    plugins = load_plugins({})
    (health,) = [health for health in plugins.health if health.plugin.name == "documented"]
    assert health.error is None
    assert health.hooks == (hook,)
    if hook == "cronstable_check_config":
        found = [problem for plugin, problem in plugins.check_config({"jobs": [{}]}) if plugin == health.plugin]
        assert [problem.path for problem in found] == [("jobs", 0, "name")]
    elif hook == "cronstable_check_jobs":
        jobs = [SimpleNamespace(command="true"), SimpleNamespace(command="sudo reboot")]
        found = [problem for plugin, problem in plugins.job_validators.run(jobs) if plugin == health.plugin]
        assert [problem.path for problem in found] == [("jobs", 1, "command")]
    else:
        assert len(health.provides) == 1
