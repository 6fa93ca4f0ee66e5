"""The warning about a parent and a child that share several SSH hosts. It needs two plugins."""

import json

import pytest

from cronstable.config import load
from cronstable.plugin.manager import load_plugins


def run_on(hosts):
    return {"ssh": {"hosts": hosts.split(), "command": "true"}} if hosts else {"command": "true"}


@pytest.mark.parametrize(
    ("parent", "child", "after", "is_warned"),
    [
        ("db1 db2", "db1 db2", "dump", True),
        ("db1 db2 db3", "me@db2 me@db1", ["dump"], True),
        ("db1 db2", "db1 db2", [{"job": "dump", "when": "always"}], True),
        ("db1 db2", "db1 db2", {"job": "dump"}, True),
        ("db1", "db1", "dump", False),
        ("db1 db2", "web1 web2", "dump", False),
        ("", "db1 db2", "dump", False),
        ("db1 db2", "", "dump", False),
    ],
)
def test_shared_hosts_are_found_across_files(tmp_path, parent, child, after, is_warned):
    for job in (
        {"name": "dump", "schedule": "@daily", **run_on(parent)},
        {"name": "up", "after": after, **run_on(child)},
    ):
        (tmp_path / f"{job['name']}.yaml").write_text(json.dumps({"jobs": [job]}))
    result = load(str(tmp_path), plugins=load_plugins({}), environ={}, hostname="host", now=0)
    assert result.config is not None
    found = [(each.file, each.path) for each in result.findings if "another host" in each.message]
    assert found == [(str(tmp_path / "up.yaml"), ("jobs", 0, "ssh", "hosts"))] * is_warned
