"""Validation leads to ``ssh`` for one run among several machines, and checks its ``configFile``."""

import json
from dataclasses import replace

import pytest

from cronstable.plugin.manager import load_plugins

EVERY = {"clusterPolicy": "EveryNode"}
FORBID = {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}


def write(**keys):
    return json.dumps({"jobs": [{"name": "a", "schedule": "@daily", **keys}]})


@pytest.mark.parametrize(
    ("keys", "found"),
    [
        (EVERY | FORBID, ["concurrencyScope"]),
        (EVERY | {"command": "cd /srv && cronstable once backup -- ./backup"}, ["command"]),
        (EVERY | {"command": ["/opt/bin/cronstable", "once", "backup"]}, ["command"]),
        ({"onNodes": ["db1", "db2"]}, ["onNodes"]),
        (FORBID | {"command": "cronstable once backup"}, []),
        (EVERY | {"concurrencyPolicy": "Forbid", "command": "cronstable run once"}, []),
    ],
)
def test_other_ways_to_choose_a_machine_point_to_ssh(load_files, keys, found):
    findings = load_files(write(**{"command": "true"} | keys)).findings
    assert [finding.path[-1] for finding in findings if "`ssh: {" in (finding.hint or "")] == found


def test_a_config_file_is_relative_to_the_jobs_file_and_must_be_readable(load_files, tmp_path):
    text = write(ssh={"hosts": ["db1"], "command": "echo ${UNSET}", "configFile": "ssh/config"})
    assert "cronstable-ssh" in repr(load_files(text).findings)
    load_files = replace(load_files, plugins=load_plugins({}))
    (finding,) = load_files(text).findings
    assert (finding.path[2:], "cannot be read" in finding.message) == (("ssh", "configFile"), True)
    (tmp_path / "ssh").mkdir()
    (tmp_path / "ssh/config").touch()
    assert load_files(text).config.jobs[0].runner_settings.config_file == str(tmp_path / "ssh/config")
