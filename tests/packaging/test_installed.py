"""The installed programs, run from outside the checkout."""

import ast
import hashlib
import json
import subprocess
import tomllib
from collections.abc import Callable, Mapping
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from cronstable import __version__
from tests.packaging.conftest import PIP, succeed

pytestmark = pytest.mark.integration

Run = Callable[..., "subprocess.CompletedProcess[str]"]

JOB = "jobs:\n  - name: hello\n    command: echo hello\n    schedule: '0 2 * * *'\n"
CLUSTER = "cluster:\n  backend: filesystem\n  filesystem:\n    path: {path}\n"


def write(path: Path, text: str) -> str:
    path.write_text(text)
    return str(path)


def test_the_installed_package_is_this_project(run: Run, environment: Path, repo: Path) -> None:
    code = "import cronstable, cronstable.api as a; print(cronstable.__file__, cronstable.__version__, a.__file__)"
    done = run("python", "-c", code)
    file, version, api = done.stdout.split()
    assert version == __version__
    assert environment in Path(file).parents
    assert repo not in Path(file).parents
    ours = hashlib.sha256((repo / "cronstable" / "api.py").read_bytes()).digest()
    assert hashlib.sha256(Path(api).read_bytes()).digest() == ours


def test_installed_dependencies_are_consistent(environment: Path, tmp_path: Path) -> None:
    succeed([*PIP, "--python", environment, "check"], cwd=tmp_path)


def test_the_drivers_that_celery_loads_on_demand_are_installed(run: Run) -> None:
    done = run("python", "-c", "import kombu.transport.pyamqp, kombu.transport.redis, cronstable_celery.client.session")
    assert done.returncode == 0, done.stderr


def test_the_version_is_printed_without_a_plugin_or_a_framework(
    run: Run, environment: Path, projects: Mapping[str, Path]
) -> None:
    done = run("python", "-X", "importtime", str(environment / "bin" / "cronstable"), "--version")
    assert (done.returncode, done.stdout) == (0, f"{__version__}\n")
    loaded = {line.rsplit("|", 1)[1].strip().split(".")[0] for line in done.stderr.splitlines() if "|" in line}
    assert "cronstable" in loaded
    frameworks = {"pluggy", "stevedore", "aiohttp", "click", "rich", "httpx", "anyio", "asyncio", "jinja2"}
    plugins = {name.replace("-", "_") for name in projects} - {"cronstable"}
    assert not loaded & (frameworks | plugins)


def find_hooks(package: Path) -> list[str]:
    """Return the names of the hooks that a plugin defines."""
    tree = ast.parse((package / "__init__.py").read_text(encoding="utf-8"))
    return sorted(n.name for n in tree.body if isinstance(n, ast.FunctionDef) and n.name.startswith("cronstable_"))


def build_expected_listing(project: Path) -> dict[str, Any]:
    """Derive a plugin's expected ``cronstable plugins`` entry from its sources."""
    about = tomllib.loads((project / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    ((name, module),) = about["entry-points"]["cronstable.plugins"].items()
    return {
        "name": name,
        "distribution": about["name"],
        "version": __version__,
        "module": module,
        "builtin": False,
        "ok": True,
        "disabled": False,
        "error": None,
        "hooks": find_hooks(project / "src" / module),
    }


def test_the_plugins_are_listed_with_their_distributions(run: Run, projects: Mapping[str, Path]) -> None:
    done = run("cronstable", "plugins", "--json")
    assert done.returncode == 0, done.stderr
    listed = json.loads(done.stdout)
    assert [(plugin["name"], plugin["error"]) for plugin in listed if not plugin["ok"]] == []
    provided = {plugin["name"]: plugin.pop("provides") for plugin in listed if not plugin["builtin"]}
    assert all(provided.values())
    assert {"election backend:etcd", "election backend:filesystem", "notifier:webhook"} <= set(
        chain(*provided.values())
    )
    found = sorted((p for p in listed if not p["builtin"]), key=lambda p: str(p["name"]))
    expected = [build_expected_listing(project) for name, project in projects.items() if name != "cronstable"]
    assert [{**p, "hooks": sorted(p["hooks"])} for p in found] == sorted(expected, key=lambda p: str(p["name"]))


def test_the_schema_of_the_installation_has_the_plugin_s_section(run: Run) -> None:
    done = run("cronstable", "schema")
    assert done.returncode == 0, done.stderr
    cluster = json.loads(done.stdout)["properties"]["cluster"]["properties"]
    assert "filesystem" in cluster
    assert "filesystem" in cluster["backend"]["enum"]


def test_a_good_file_is_valid(run: Run, tmp_path: Path) -> None:
    text = JOB + CLUSTER.format(path=tmp_path / "mount")
    done = run("cronstable", "--validate-config", "-c", write(tmp_path / "good.yaml", text))
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_backend_whose_plugin_is_disabled_is_explained(run: Run, tmp_path: Path) -> None:
    path = write(tmp_path / "good.yaml", JOB + CLUSTER.format(path=tmp_path / "mount"))
    done = run("cronstable", "--validate-config", "-c", path, CRONSTABLE_DISABLED_PLUGINS="fs")
    assert done.returncode == 1
    assert f"fs (cronstable-fs {__version__})" in done.stdout + done.stderr


def test_the_trace_goes_to_stderr_and_leaves_stdout_alone(run: Run) -> None:
    done = run("cronstable", "plugins", "--json", CRONSTABLE_TRACE_PLUGINS="1")
    assert json.loads(done.stdout)
    assert f"cronstable plugins: fs (cronstable-fs {__version__}): imported cronstable_fs in " in done.stderr
