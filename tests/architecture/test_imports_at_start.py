"""Checks that frequently used commands avoid expensive imports."""

from collections.abc import Callable
from pathlib import Path

import pytest

ImportedBy = Callable[..., frozenset[str]]

ONE_JOB = "jobs:\n  - name: hello\n    command: echo hello\n    schedule: '0 2 * * *'\n"
HEAVY = frozenset({"click", "rich", "httpx", "aiohttp", "psutil", "prometheus_client", "jinja2"})


def top_level(modules: frozenset[str]) -> frozenset[str]:
    return frozenset(name.split(".")[0] for name in modules)


@pytest.fixture
def one_job(tmp_path: Path) -> str:
    path = tmp_path / "one.yaml"
    path.write_text(ONE_JOB)
    return str(path)


def test_the_version_is_a_literal_that_imports_nothing(imported_by: ImportedBy) -> None:
    bare = imported_by("-c", "import runpy, sys")
    loaded = imported_by("-m", "cronstable", "--version") - bare
    assert {name for name in loaded if name.startswith("cronstable")} == {
        "cronstable",
        "cronstable.cli",
        "cronstable.__main__",
    } & loaded
    assert not top_level(loaded) & (
        HEAVY | {"pluggy", "stevedore", "argparse", "asyncio", "anyio", "yaml", "importlib"}
    )


def test_the_api_needs_neither_the_runtime_nor_the_schema_checker(imported_by: ImportedBy) -> None:
    loaded = imported_by("-c", "import cronstable.api")
    assert "cronstable.api" in loaded
    assert not top_level(loaded) & (HEAVY | {"anyio", "jsonschema", "yaml", "asyncio", "stevedore"})


@pytest.mark.parametrize("flag", ["--validate-config", "--job-set-id"])
def test_checking_a_file_loads_no_network_no_terminal_and_no_event_loop(
    imported_by: ImportedBy, one_job: str, flag: str
) -> None:
    loaded = imported_by("-m", "cronstable", flag, "-c", one_job)
    assert "cronstable.config" in loaded
    assert not top_level(loaded) & (HEAVY | {"asyncio", "anyio", "ssl"})
    # The runtime contracts define some fifty dataclasses, which would add a quarter to the CPU time.
    assert not loaded & {"cronstable.plugin.contract", "cronstable.model.runs"}


def test_the_json_listing_of_plugins_loads_no_terminal_library(imported_by: ImportedBy) -> None:
    loaded = imported_by("-m", "cronstable", "plugins", "--json")
    assert "rich" not in top_level(loaded)


def test_opening_a_store_loads_none_of_the_daemons_values(imported_by: ImportedBy) -> None:
    """A losing call of ``cronstable once`` mostly imports. So the stores import ``Host`` only for type checkers."""
    stores = ", ".join(f"cronstable_{name}.state" for name in ("fs", "postgres", "redis", "etcd"))
    loaded = imported_by("-c", f"import cronstable_once.command, {stores}")
    assert "cronstable.config.one_section" in loaded
    assert not loaded & {"cronstable.plugin.contract.host", "cronstable.model.runs", "cronstable_daemon.engine"}


def test_the_hooks_of_the_web_import_no_aiohttp(imported_by: ImportedBy) -> None:
    assert "aiohttp" not in imported_by(
        "-c", "import cronstable_daemon.builtin.web as web; list(web.cronstable_services())"
    )
