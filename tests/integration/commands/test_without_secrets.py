"""The commands that work on a copy of a site, which lacks its secrets, variables and users."""

import json
import shutil

import pytest

from cronstable_daemon.cli import subcommand
from cronstable_daemon.cli.loading import load_once
from tests.packaging.pages import REPO

JOB = {"name": "job", "command": "true", "schedule": "@daily"}
ONE_HOUR = ["--hours", "1"]


@pytest.fixture
def invoke(capsys):
    return lambda name, *arguments: (subcommand.invoke(name, list(map(str, arguments))), "".join(capsys.readouterr()))


@pytest.mark.parametrize(
    ("command", "arguments"), [("next", ["export"]), ("explain", ["export"]), ("simulate", ONE_HOUR)]
)
def test_the_production_example_needs_no_secret(invoke, command, arguments):
    code, output = invoke(command, *arguments, "-c", REPO / "example/production/cronstable.d")
    assert code == 0, output


@pytest.mark.parametrize(
    ("keys", "codes"),
    [
        ({"jobs": [JOB | {"user": "${UNSET}", "env_file": "missing"}]}, (0, 0)),
        ({"jobs": [JOB | {"timezone": "UTC"}], "defaults": {"timezone": "${UNSET}"}}, (0, 0)),
        ({"jobs": [JOB, JOB | {"name": "other", "schedule": "${UNSET}"}]}, (0, 2)),
        ({"jobs": [JOB | {"schedule": "${UNSET}"}]}, (1, 2)),
        ({"jobs": [JOB], "defaults": {"timezone": "${UNSET}"}}, (1, 2)),
        ({"jobs": [JOB], "include": ["${UNSET}"]}, (1, 2)),
        ({"jobs": [JOB | {"except": ["a"]}], "calendars": {"a": {"dates": ["${UNSET}"]}}}, (1, 2)),
        ({"jobs": [JOB], "cluster": {"backend": "${UNSET}"}}, (0, 2)),
        (
            {"jobs": [JOB | {"name": "a", "schedule": "${UNSET}"}, {"name": "job", "command": "x", "after": "a"}]},
            (1, 2),
        ),
    ],
)
def test_only_a_variable_that_changes_the_answer_is_needed(invoke, tmp_path, keys, codes):
    (path := tmp_path / "site.yaml").write_text(json.dumps(keys))
    results = invoke("next", "job", "-c", path), invoke("simulate", *ONE_HOUR, "-c", path)
    assert [(code, "UNSET is not set" in output) for code, output in results] == [(code, code > 0) for code in codes]


def test_the_backend_is_known_without_the_address_of_its_store(tmp_path):
    cluster = {"backend": "postgres", "postgres": {"url": "${UNSET}", "ttl": 42}}
    (path := tmp_path / "site.yaml").write_text(json.dumps({"jobs": [JOB], "cluster": cluster}))
    assert load_once(str(path), offline=True).config.cluster.section["postgres"]["ttl"] == 42


@pytest.mark.integration
def test_diff_reports_only_what_the_copy_really_changes(invoke, daemon, tmp_path):
    for name in ("key", "vars"):
        (tmp_path / name).write_text("A=hunter2-hunter2")
    keys = {
        "env_file": "vars",
        "workingDirectory": "${PLACE}",
        "environment": [{"key": "K", "fromFile": "key"}, {"key": "P", "value": "${PLACE}"}],
    }
    daemon.start({"jobs": [JOB | keys], "web": {"authToken": {"value": "t" * 32}}}, environ={"PLACE": "/"}, wait=False)
    daemon.wait_until(lambda: daemon.request("GET", "/readyz")[0], "the daemon")
    (tmp_path / "copy").mkdir()
    (token := tmp_path / "token").write_text("t" * 32)
    copy = shutil.copy(daemon.config, tmp_path / "copy")
    arguments = copy, "--url", daemon.url, "--token-file", token
    code, output = invoke("diff", *arguments)
    assert (code, output.endswith("1 job under env_file, environment, workingDirectory\n")) == (0, True), output

    (tmp_path / "copy/cronstable.yaml").write_text(json.dumps({"jobs": [JOB | keys | {"command": "false"}]}))
    code, output = invoke("diff", *arguments, "--json")
    assert (code, list(json.loads(output)["changed"]["job"])) == (3, ["command"])
