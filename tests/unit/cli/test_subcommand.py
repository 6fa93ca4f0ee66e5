"""Help, unquoted expressions and the precedence of plugin commands."""

import pytest

from cronstable.cli.main import run

PLUGIN = """
import click
from cronstable.api import CliCommand, hookimpl

@hookimpl
def cronstable_cli_commands():
    probes = dict.fromkeys(("health", "test-alert", "audit", "switch", "explain"), "probe")
    for name, target in (probes | {"wrap": "wrap"}).items():
        yield CliCommand(name=name, help="Print a word.", target=f"acme_probe:{target}")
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


def test_plugin_commands_keep_their_names_and_options(plugin, capsys):
    assert (run(["health", "-h", "db"]), run(["wrap", "-h"])) == (0, 0)
    assert capsys.readouterr().out == "db\n-h\n"
    assert (run(["test-alert", "-h", "db"]), capsys.readouterr().out) == (0, "db\n")
    assert (run(["audit", "-h", "db"]), capsys.readouterr().out) == (0, "db\n")
    assert (run(["switch", "-h", "db"]), capsys.readouterr().out) == (0, "db\n")
    assert run(["explain", "@daily"]) == 0


@pytest.mark.parametrize("command", ["explain", "next"])
@pytest.mark.parametrize(("files", "code"), [([], 0), (["a.yaml"], 1), (["a", "b"], 1), (["1"], 0)])
def test_expanded_stars_get_the_hint_to_quote(command, files, code, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in files:
        (tmp_path / name).touch()
    assert run([command, "*/5", *(files or ["*"]) * 4]) == code
    assert ("quote the expression" in capsys.readouterr().err) == bool(files)
