"""Help, unquoted expressions and the commands of plugins."""

import pytest

from cronstable.plugin.hints import COMMAND_NAMES
from cronstable_daemon.cli import subcommand
from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.registry import COMMANDS

PLUGIN = """
import click
from cronstable.api import CliCommand, hookimpl

@hookimpl
def cronstable_cli_commands():
    for name in ("probe", "wrap"):
        yield CliCommand(name=name, help="Print a word.", target=f"acme_probe:{name}")
    yield CliCommand(name="import acme", help="Convert Acme jobs.", target="acme_probe:probe")
    yield CliCommand(name="import broken", help="Fail to load.", target="acme_missing:probe")

@click.command()
@click.option("-h", "host")
def probe(host):
    click.echo(host)

@click.command(context_settings={"ignore_unknown_options": True})
@click.argument("word")
def wrap(word):
    click.echo(word)
"""


@pytest.fixture
def plugin(tmp_path, monkeypatch):
    (tmp_path / "acme_probe.py").write_text(PLUGIN)
    (info := tmp_path / "acme_probe-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: acme-probe\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[cronstable.plugins]\nprobe = acme_probe\n")
    monkeypatch.syspath_prepend(tmp_path)


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("acme -h converted", 0, "converted"),
        ("--help", 0, "Convert Acme jobs."),
        ("broken", 1, "acme_missing:probe did not load"),
        ("acne", 2, "choose one of acme, broken, "),
    ],
)
def test_plugins_add_importers(plugin, capsys, arguments, code, text):
    assert run(["import", *arguments.split()]) == code
    assert text in "".join(capsys.readouterr())


def test_plugin_commands_keep_their_options(plugin, capsys):
    assert (run(["probe", "-h", "db"]), run(["wrap", "-h"])) == (0, 0)
    assert capsys.readouterr().out == "db\n-h\n"


@pytest.mark.parametrize("command", sorted(COMMANDS))
def test_a_built_in_command_is_found_without_loading_plugins(command, monkeypatch, capsys):
    monkeypatch.setattr(subcommand, "load_plugins", lambda environ: pytest.fail("the plugins were loaded"))
    assert subcommand.invoke(command, ["--help"]) == 0
    assert f"cronstable {command}" in capsys.readouterr().out


def test_the_names_of_all_built_in_commands_are_reserved():
    assert {*COMMANDS, "import crontab"} == COMMAND_NAMES


@pytest.mark.parametrize("command", ["explain", "next"])
@pytest.mark.parametrize(("files", "code"), [([], 0), (["a.yaml"], 1), (["a", "b"], 1), (["1"], 0)])
def test_expanded_stars_get_the_hint_to_quote(command, files, code, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in files:
        (tmp_path / name).touch()
    assert run([command, "*/5", *(files or ["*"]) * 4]) == code
    assert ("quote the expression" in capsys.readouterr().err) == bool(files)
