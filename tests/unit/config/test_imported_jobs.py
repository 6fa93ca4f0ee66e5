"""An imported job is tied to its server, and validation says what keeps it from running."""

import json

import pytest

EVERY = {"clusterPolicy": "EveryNode"}


def write(host, **keys):
    defaults = {"importedFrom": {"host": host}, **EVERY}
    return json.dumps({"defaults": defaults, "jobs": [{"name": "a", "schedule": "@daily", "command": "true", **keys}]})


@pytest.mark.parametrize(
    ("keys", "nodes"),
    [({}, ("web1",)), ({"clusterPolicy": "Leader"}, ()), ({"onNodes": ["web2"]}, ("web2",)), ({"onNodes": None}, ())],
)
def test_an_imported_job_stays_on_its_server_unless_it_says_otherwise(load_files, keys, nodes):
    assert load_files(write("web1", **keys)).config.jobs[0].options.on_nodes == nodes


@pytest.mark.parametrize(("host", "is_valid"), [("web1", True), ("host-1", False)])
def test_only_the_jobs_own_server_needs_its_user(load_files, host, is_valid):
    assert (load_files(write(host, user="no-such-user")).config is not None) == is_valid
