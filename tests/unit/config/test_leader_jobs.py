"""What a node needs for the jobs that follow the leader, with ``--keep-going`` and with ``cluster.neverLead``."""

import json
import os

import pytest

from cronstable.config import load
from cronstable.config.validation import accounts
from cronstable.model.finding import Severity
from tests.daemons import DUE, get_plugins

LACKS = [
    {"user": "no-such-user"},
    {"group": "no-such-group"},
    {"env_file": "missing"},
    {"environment": [{"key": "A", "fromFile": "missing"}]},
]
GOSSIP = {
    "listen": "127.0.0.1:8443",
    "peers": [{"host": "b:8443"}, {"host": "c:8443"}],
    "tls": {"ca": "ca.pem", "cert": "node.pem", "key": "node.key"},
    "electLeader": True,
}


@pytest.fixture
def read(tmp_path):
    def read(keys, cluster=None, *, never_lead=None, keep_going=False, plugins=None, **sections):
        cluster = dict(cluster or {"backend": "filesystem", "filesystem": {"path": str(tmp_path)}})
        if never_lead is not None:
            cluster["neverLead"] = never_lead
        job = {"name": "job", "command": "true", "schedule": "@daily", **keys}
        (tmp_path / "a.yaml").write_text(json.dumps({"jobs": [job]}))
        (tmp_path / "z.yaml").write_text(json.dumps({"cluster": cluster, **sections}))
        plugins = plugins or get_plugins()
        return load(str(tmp_path), plugins=plugins, environ={}, hostname="a", now=DUE, keep_going=keep_going)

    return read


@pytest.mark.parametrize("keys", LACKS, ids=str)
def test_a_job_is_unrunnable_without_its_account_or_file(read, keys):
    assert read(keys, keep_going=True).config.unrunnable_jobs == ("job",)
    assert read({**keys, "clusterPolicy": "EveryNode"}, keep_going=True).config.unrunnable_jobs == ()


@pytest.mark.parametrize("keep_going", [True, False])
@pytest.mark.parametrize(
    ("keys", "ids", "has_capabilities", "can_run"),
    [
        ({"user": "root"}, (4711, 4711), False, False),
        ({"group": 0}, (4711, 4711), False, False),
        ({"user": 4711, "group": 4711}, (4711, 4711), False, True),
        ({"user": 1}, (1, 4711), False, False),
        ({"user": "daemon"}, (0, 0), True, True),
        ({"user": "daemon"}, (0, 0), False, False),
        ({"user": "root"}, (0, 0), False, True),
        ({"user": 4711}, (0, 0), True, False),
    ],
)
def test_a_job_is_unrunnable_if_the_daemon_cannot_switch(
    read, monkeypatch, keys, ids, has_capabilities, can_run, keep_going
):
    monkeypatch.setattr(os, "geteuid", lambda: ids[0])
    monkeypatch.setattr(os, "getegid", lambda: ids[1])
    monkeypatch.setattr(accounts, "_has_switch_capabilities", lambda: has_capabilities)
    assert read(keys, keep_going=keep_going).config.unrunnable_jobs == (() if can_run else ("job",))
    assert read({**keys, "clusterPolicy": "EveryNode"}, keep_going=keep_going).config.unrunnable_jobs == ()


def test_the_accounts_are_watched_only_for_a_job_that_follows_the_leader(read):
    assert "/etc/passwd" in read({"user": "root"}, keep_going=True).watched
    assert "/etc/passwd" not in read({"user": "root", "clusterPolicy": "EveryNode"}, keep_going=True).watched


def test_the_line_of_a_crontab_inherits_a_missing_user(read, tmp_path):
    (tmp_path / "old.crontab").write_text("0 5 * * * /bin/true\n")
    config = read({}, keep_going=True, sharedDefaults={"user": "no-such-user"}).config
    assert len(config.unrunnable_jobs) == len(config.jobs) == 2


@pytest.mark.parametrize("keys", LACKS, ids=str)
def test_a_node_that_never_leads_needs_only_what_its_own_jobs_need(read, keys):
    assert read(keys, never_lead=True).config.faults == ()
    assert read(keys, never_lead=False).config is None
    assert read({**keys, "clusterPolicy": "EveryNode"}, never_lead=True).config is None


def test_the_key_is_a_boolean_that_no_backend_gets_unasked(read):
    cluster = read({}).config.cluster
    assert (cluster.never_leads, "neverLead" in cluster.section) == (False, False)
    assert read({}, never_lead="sometimes").config is None


def test_gossip_refuses_the_key_and_advises_a_broken_node(read, tmp_path):
    for name in GOSSIP["tls"].values():
        (tmp_path / name).write_text("x")
    errors = [each.path for each in read({}, GOSSIP, never_lead=True).findings if each.severity is Severity.ERROR]
    assert errors == [("cluster", "neverLead")]
    findings = read(LACKS[0], GOSSIP, never_lead=False, keep_going=True).findings
    assert [each.severity for each in findings if "can still elect" in each.message] == [Severity.ADVISORY]
