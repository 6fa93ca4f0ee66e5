"""``cronstable diff OLD NEW``, and renames that depend on variables which this machine lacks."""

import json

import pytest
import yaml
from click.testing import CliRunner

from cronstable.config import load
from cronstable.testing.clock import VirtualClock
from cronstable_daemon.cli import loading
from cronstable_daemon.cli.remote import diff, diff_renames
from tests.daemons import get_plugins

JOB = {"name": "a", "command": "work", "schedule": "0 3 * * *", "timezone": "UTC"}
NOON = 1_800_014_400  # 2027-01-15T12:00:00Z


@pytest.fixture
def compare_folders(tmp_path, monkeypatch):
    monkeypatch.setattr(loading, "load_plugins_and_warn", lambda _: get_plugins())
    monkeypatch.chdir(tmp_path)

    def compare_folders(old, new, *options, **both):
        for folder, content in (("old", old), ("new", new)):
            (tmp_path / folder).mkdir(exist_ok=True)
            document = content if "jobs" in content else {"jobs": [JOB | content]}
            (tmp_path / folder / "c.yaml").write_text(yaml.safe_dump(both | document, sort_keys=False))
        arguments, clock = ["old", "new", *options], VirtualClock(wall=NOON)
        result = CliRunner().invoke(diff.diff_command, arguments, obj=clock, standalone_mode=False)
        if result.exception is not None:
            return result.exception.exit_code, result.exception.message
        return result.return_value, result.output

    return compare_folders


def test_two_copies_do_not_differ_without_their_secrets(compare_folders):
    keys = {
        "env_file": "app.env",
        "workingDirectory": "${NO_DIR}",
        "executionTimeout": "${NO_LIMIT}",
        "environment": {"A": "${NO_A}", "B": {"fromFile": "b"}, "C": {"fromEnvVar": "NO_C"}},
        "onFailure": {"report": {"webhook": {"url": {"fromFile": "url"}}}},
    }
    unchanged = "no job would change; other sections, such as `web` and `cluster`, are not compared\n"
    assert compare_folders(keys, keys) == (0, unchanged)


@pytest.mark.parametrize(
    ("old", "new", "code", "line"),
    [
        ({}, {"command": "rest"}, 3, "    command: work -> rest  [new/c.yaml:3]"),
        ({}, {"workingDirectory": "${NO}"}, 3, "    workingDirectory: (none) -> ${NO}  [new/c.yaml:6]"),
        ({"environment": {"A": "${NO}"}}, {"environment": {"A": "${NOR}"}}, 3, "environment: a hidden value changes"),
        ({"environment": {"A": "x"}}, {"environment": [{"key": "A", "value": "x"}]}, 0, "no job would change"),
        ({"killTimeout": 7}, {"killTimeout": "${NO}"}, 0, "not compared: hidden values of 1 job under killTimeout"),
        ({}, {"schedule": "0 15 * * *"}, 3, "a: if deployed now, it runs a second time on 2027-01-15;"),
        ({"user": "${NO}"}, {"name": "b", "user": "${NO}"}, 3, "> a -> b: counts as a rename, so"),
        ({"user": "root"}, {"name": "b", "user": "${NO}"}, 3, "> a -> b: may be a rename"),
        ({"user": "${NO}"}, {"name": "b", "user": "root"}, 3, "> a -> b: may be a rename"),
        ({}, {"comand": "x"}, 1, "new cannot be used"),
    ],
)
def test_an_edit_is_shown_without_a_node(compare_folders, old, new, code, line):
    found, output = compare_folders(old, new)
    assert (found, line in output) == (code, True), output


def test_another_customer_with_the_same_unset_variable_is_no_rename(compare_folders):
    old, new = ({"name": name, "environment": {"DB": "${NO}", "CUSTOMER": name}} for name in "ab")
    assert compare_folders(old, new) == (3, "- a\n+ b  [new/c.yaml:2]\n")


def test_a_reboot_job_of_a_cluster_is_named(compare_folders):
    cluster = {"backend": "filesystem", "filesystem": {"path": "/mnt/shared"}}
    old = {"schedule": "@reboot"}
    assert "job runs again" in compare_folders(old, old | {"command": "rest"}, cluster=cluster)[1]
    assert "job runs again" not in compare_folders(old, old | {"command": "rest"})[1]


def test_a_changed_window_is_named_and_a_new_job_changes_none(compare_folders):
    window = {"name": "db", "schedule": "0 6 * * sun", "for": "2h", "jobs": ["a*"]}
    jobs = [JOB, JOB | {"name": "b", "command": "rest"}]
    old = {"jobs": jobs, "maintenance": [window]}
    edited = {"jobs": jobs, "maintenance": [window | {"for": "3h", "jobs": ["b"]}]}
    assert compare_folders(old, edited) == (3, "~ maintenance window db\n    for: 7200 -> 10800\n    - a\n    + b\n")
    assert list(json.loads(compare_folders(old, edited, "--json")[1])["maintenance"]) == ["db"]
    assert compare_folders(old, {"jobs": jobs}) == (3, "- maintenance window db\n")
    assert "window" not in compare_folders(old, old | {"jobs": [*jobs, JOB | {"name": "a2"}]})[1]


@pytest.mark.parametrize("more", [["--url", "http://127.0.0.1:1"], ["third"]])
def test_two_configurations_take_no_node(compare_folders, more):
    assert compare_folders({}, {}, *more)[0] == 2


@pytest.mark.parametrize(
    ("keys", "edit", "is_possible"),
    [
        ({"workingDirectory": "${V}"}, {}, True),
        ({"workingDirectory": "${V:-/app}"}, {}, True),
        ({"user": "${V}"}, {}, True),
        ({"env_file": "${V}.env"}, {}, True),
        ({"environment": {"A": "${V}"}}, {}, True),
        ({"environment": {"A": {"fromEnvVar": "V"}}}, {}, True),
        ({"params": {"P": {"default": "${V}"}}}, {}, True),
        ({"command": None, "http": {"url": "https://${V}/task"}}, {}, True),
        ({"workingDirectory": "${V}"}, {"command": "rest"}, False),
        ({"environment": {"A": "${V}"}}, {"environment": {"B": "${V}"}}, False),
        ({"description": "${V}"}, {"workingDirectory": "/app"}, False),
    ],
)
@pytest.mark.parametrize("is_inherited", [False, True])
def test_a_rename_that_needs_the_nodes_variable_may_be_one(tmp_path, keys, edit, is_possible, is_inherited):
    def read(job, environ):
        defaults = {key: job.pop(key) for key in keys.keys() - {"command", "http", "params"}} if is_inherited else {}
        job = {key: value for key, value in job.items() if value is not None}
        (tmp_path / "c.yaml").write_text(yaml.safe_dump({"sharedDefaults": defaults, "jobs": [job]}))
        return load(str(tmp_path), plugins=get_plugins(), environ=environ, hostname="n", now=0, offline=True).config

    running = diff._define(read(JOB | keys, {"V": "root"}))
    found = diff._compare_with_node(running, read(JOB | keys | edit | {"name": "b"}, {}), diff._OWN_TOKEN).successors
    possible = {old: (each.jobs, each.variables) for old, each in found.possible.items()}
    assert (found.renamed, possible) == ({}, {"a": (["b"], ["V"])} if is_possible else {})


@pytest.mark.parametrize(("step", "line"), [(1, "> a4 -> b4: counts as a rename"), (-1, "> a4: may count as renamed")])
def test_renaming_all_generated_jobs_takes_a_bounded_search(compare_folders, monkeypatch, step, line):
    monkeypatch.setattr(diff_renames, "MAX_SEAL_TRIES", 5)
    old, new = ([JOB | {"name": f"{p}{i}", "environment": {"C": str(i)}} for i in range(5)] for p in "ab")
    assert line in compare_folders({"jobs": old}, {"jobs": new[::step]})[1]
