"""The command line as a process of its own."""

import os
import subprocess
import sys
from importlib.resources import files
from pathlib import Path

import pytest

from cronstable_daemon.cli.registry import COMMANDS

pytestmark = pytest.mark.slow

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
print(*sys.modules)
"""


def list_loaded_modules(*arguments: str) -> set[str]:
    command = [sys.executable, "-c", LIST_MODULES, *arguments]
    return set(subprocess.check_output(command, text=True, timeout=60).split())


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
        ("status --socket {file}.sock", "anyio jsonschema yaml pluggy stevedore cronstable_fs"),
        ("health --socket {file}.sock", "anyio jsonschema"),
    ],
)
def test_a_command_loads_only_what_it_uses(tmp_path: Path, arguments: str, unused: str) -> None:
    (file := tmp_path / "a.yaml").write_text(GOOD)
    loaded = list_loaded_modules(*arguments.format(file=file).split())
    assert "cronstable_daemon.cli.main" in loaded
    assert loaded.intersection(f"{unused} {ON_DEMAND} cronstable_daemon.engine aiohttp psutil".split()) == set()


@pytest.mark.parametrize("has_web", [False, True])
def test_a_daemon_that_runs_one_command_loads_only_what_it_uses(tmp_path: Path, has_web: bool) -> None:
    web = "web: {listen: ['http://127.0.0.1:0']}\n" if has_web else ""
    (file := tmp_path / "a.yaml").write_text(web + "jobs: [{name: stop, command: kill $OWN_PID, schedule: '@reboot'}]")
    loaded = list_loaded_modules("-c", str(file))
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
