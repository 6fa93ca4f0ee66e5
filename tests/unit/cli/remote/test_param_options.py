"""The sources of parameters in ``run`` and ``backfill``."""

import io

import click
import pytest
from click.testing import CliRunner

from cronstable_daemon.cli.remote import node_options
from cronstable_daemon.cli.remote.repair import backfill
from cronstable_daemon.cli.remote.run import run_command
from tests.unit.cli.remote.fake_node import FakeNode

SECRET = "made up 4711"


class Terminal(io.BytesIO):
    def isatty(self):
        return True


class Node(FakeNode):
    def __init__(self):
        super().__init__()
        self.entry["params"] += [{"name": "OTP", "secret": True, "default": "[redacted]"}]
        self.sent = []

    def post(self, kind, path, body=None, key=None):
        self.sent.append(body["params"])
        raise click.exceptions.Exit(0)


@pytest.fixture(params=["run", "backfill"])
def start(request, monkeypatch, tmp_path):
    node = Node()
    monkeypatch.setattr(node_options, "select_node", lambda **_: node)
    monkeypatch.setattr(backfill, "NodeTimer", lambda node: node)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "otp").write_text(f"{SECRET}\n")
    (tmp_path / "empty").write_text("\n")
    command = run_command if request.param == "run" else backfill.backfill_command
    times = [] if request.param == "run" else ["--from", "00:00", "--to", "00:00", "--force"]

    def start(line, stdin=""):
        result = CliRunner().invoke(command, ["a", *times, *line.split()], input=stdin, env={"MINE": SECRET})
        assert SECRET not in result.output
        return result, node.sent

    return start


@pytest.mark.parametrize("source", ["file:otp", "env:MINE", "stdin", "prompt"])
def test_a_value_comes_from_each_source_without_a_warning(start, source):
    stdin = (Terminal if source == "prompt" else io.BytesIO)(f"{SECRET}\n".encode())
    result, sent = start(f"-p R=us --param-from OTP={source}", stdin)
    assert sent == [{"R": "us", "OTP": SECRET}], result.output
    assert "warning" not in result.stderr


def test_a_secret_among_the_arguments_is_sent_with_a_warning(start):
    result, sent = start("-p OTP=4711")
    assert sent == [{"OTP": "4711"}]
    assert "warning: OTP is secret" in result.stderr
    assert "4711" not in result.output


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("--param-from OTP=4711", 2, "write NAME=SOURCE"),
        ("--param-from OTP=file:", 2, "write NAME=SOURCE"),
        ("--param-from OTP=stdin --param-from OTP=prompt", 2, "given twice"),
        ("--param-from OTP=stdin -p OTP=", 2, "given twice"),
        ("--param-from OTP=stdin --param-from R=stdin", 2, "only one parameter"),
        ("--param-from OPT=prompt", 1, "unknown parameter 'OPT'"),
        ("--param-from OTP=prompt", 1, "no terminal"),
        ("--param-from OTP=file:nowhere", 1, "cannot be read from file:nowhere: No such file"),
        ("--param-from OTP=file:empty", 1, "file:empty is empty"),
        ("--param-from OTP=stdin", 1, "stdin is empty"),
        ("--param-from OTP=env:NOT_SET_ANYWHERE", 1, "is unset or empty"),
    ],
)
def test_a_wrong_source_starts_nothing(start, line, code, message):
    result, sent = start(line)
    assert (result.exit_code, sent) == (code, [])
    assert message in result.stderr
    assert "4711" not in result.output
