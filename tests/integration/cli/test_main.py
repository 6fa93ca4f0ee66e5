"""The command line as a process of its own."""

import os
import subprocess
import sys
from importlib.resources import files
from pathlib import Path

import pytest

from cronstable_daemon.cli.registry import COMMANDS

pytestmark = pytest.mark.slow

WEB = "web: {listen: ['unix:///nowhere/web.sock']}\n"
GOOD = "jobs:\n  - name: a\n    command: 'true'\n    schedule: '* * * * *'\n"
ON_DEMAND = (
    "aiosmtplib apprise celery fsspec holidays httpx icalendar jinja2 kubernetes oncalendar opentelemetry "
    "prometheus_client psycopg redis sentry_sdk"
)
"""The libraries of plugins, which only a configuration or a request that uses them may load."""
LIST_MODULES = """
import os, sys
from cronstable.cli import main

os.environ["OWN_PID"] = str(os.getpid())
main()
print(*sys.modules, f"lazy:{sys.get_lazy_imports()}")
"""
PLUGIN = """
import acme_side_effect
from cronstable.api import ConfigFragment, hookimpl

@hookimpl
def cronstable_config_fragments():
    yield ConfigFragment(id="https://acme.example/colour", schemas={"web.colour": {"type": "string"}})
"""


def list_loaded_modules(*arguments: str, **variables: str) -> set[str]:
    """Return the modules of a process at its end, and its mode of imports as ``lazy:MODE``."""
    command = [sys.executable, "-c", LIST_MODULES, *arguments]
    return set(subprocess.check_output(command, text=True, timeout=60, env=os.environ | variables).split())


@pytest.mark.parametrize(("variables", "offset"), [({}, "+0900"), ({"PYTHONTZPATH": ""}, "+0100")])
def test_the_zones_of_the_system_come_before_those_of_python(tmp_path: Path, variables: dict, offset: str) -> None:
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe/Berlin").write_bytes(files("tzdata").joinpath("zoneinfo/Asia/Tokyo").read_bytes())
    script = f"""
import datetime, zoneinfo
from cronstable import cli
cli.SYSTEM_ZONES, cli.run = {str(tmp_path)!r}, print
cli.main()
from cronstable.config.zones import find_zone
print(datetime.datetime(2030, 1, 1, tzinfo=find_zone("Europe/Berlin")).strftime("%z"))
"""
    environ = {name: value for name, value in os.environ.items() if name != "PYTHONTZPATH"} | variables
    output = subprocess.check_output([sys.executable, "-c", script], env=environ, text=True, timeout=60)
    assert output.split()[-1] == offset


def test_a_broken_pipe_prints_no_traceback(tmp_path: Path) -> None:
    done = subprocess.run(
        ["sh", "-c", f"{sys.executable} -m cronstable schema | head -n 1"],
        capture_output=True,
        text=True,
        check=True,
        cwd=tmp_path,
    )
    assert done.stdout == "{\n"
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("arguments", "unused"),
    [
        ("-v -c {file}", "anyio asyncio click rich cronstable.model.admission cronstable.model.runs"),
        ("--log-level none", "click msgspec pluggy cronstable.model cronstable_daemon.cli.remote.client"),
        ("status --socket {file}.sock", "anyio jsonschema yaml pluggy cronstable.model.job cronstable.cron.expression"),
        ("runs -c {file}", "anyio croniter cronstable_fs cronstable.model.runs"),
        ("next a --socket {file}.sock", "anyio jsonschema yaml pluggy cronstable.model.job"),
        ("health --socket {file}.sock", "anyio jsonschema"),
    ],
)
def test_a_command_loads_only_what_it_uses(tmp_path: Path, arguments: str, unused: str) -> None:
    (file := tmp_path / "a.yaml").write_text(WEB + GOOD)
    loaded = list_loaded_modules(*arguments.format(file=file).split())
    assert "cronstable_daemon.cli.main" in loaded
    assert loaded.intersection(f"{unused} {ON_DEMAND} cronstable_daemon.engine aiohttp psutil".split()) == set()


@pytest.mark.parametrize("command", ["simulate", "try", "once"])
def test_a_command_that_runs_jobs_has_no_lazy_imports(command: str) -> None:
    assert "lazy:normal" in list_loaded_modules(command, "--help", PYTHON_LAZY_IMPORTS="all")


@pytest.mark.parametrize("command", ["status", "next"])
def test_a_query_ends_its_lazy_imports_before_a_plugin_loads(tmp_path: Path, install, command: str) -> None:
    install("acme", PLUGIN)
    folder = tmp_path / "installed" / "acme"
    (folder / "acme_side_effect.py").touch()
    (file := tmp_path / "a.yaml").write_text("web: {listen: ['unix:///nowhere/web.sock'], colour: red}\n" + GOOD)
    assert "acme_side_effect" in list_loaded_modules(command, "-c", str(file), PYTHONPATH=str(folder))


def test_a_query_can_build_a_tls_context() -> None:
    # A lazy name of the function that the entry point replaces would lead to the replacement itself.
    script = """
import resource, sys
from cronstable.cli import main

resource.setrlimit(resource.RLIMIT_DATA, (256 << 20, 256 << 20))  # That recursion ends only with the memory.
main()
import ssl

print(sys.get_lazy_imports(), ssl.create_default_context().check_hostname)
"""
    command = [sys.executable, "-c", script, "health", "--help"]
    assert subprocess.check_output(command, text=True, timeout=60).endswith("all True\n")


@pytest.mark.parametrize("has_web", [False, True])
def test_a_daemon_that_runs_one_command_loads_only_what_it_uses(tmp_path: Path, has_web: bool) -> None:
    web = "web: {listen: ['http://127.0.0.1:0']}\n" if has_web else ""
    (file := tmp_path / "a.yaml").write_text(web + "jobs: [{name: stop, command: kill $OWN_PID, schedule: '@reboot'}]")
    loaded = list_loaded_modules("-c", str(file), PYTHON_LAZY_IMPORTS="all")
    assert "lazy:normal" in loaded
    unused = "click rich cronstable.testing cronstable_daemon.cli.remote.client cronstable_daemon.simulator.engine"
    assert "cronstable_daemon.features.control.feature" in loaded
    assert ("aiohttp" in loaded) == has_web
    assert loaded.intersection(f"{unused} {ON_DEMAND}".split()) == set()


PRINT_HELP = """
import sys
from cronstable_daemon.cli.main import run

for command in sys.argv[1:]:
    print("exit", run([*command.split(), "-h"]), end="\\0")
"""


def test_every_command_has_short_help():
    # This needs a new process. click caches a command's help option, and other tests invoke commands without -h.
    commands = [*COMMANDS, "state gc", "state migrate", "import crontab"]
    output = subprocess.check_output([sys.executable, "-c", PRINT_HELP, *commands], text=True, timeout=100)
    for command, text in zip(commands, output.split("\0")[:-1], strict=True):
        assert text.startswith(f"Usage: cronstable {command}")
        assert text.endswith("exit 0")
        assert [line for line in text.splitlines() if len(line) > 80] == []
        assert "..." not in text.partition("\nCommands:")[2], "shorten the first sentence of the subcommand's help"
