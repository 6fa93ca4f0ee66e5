"""The errors of a refused start go to no ``mailto`` of an ordinary user's job."""

import json
import os

import pytest

ANN = {"user": 4711}
ROOT = {"user": "root"}


def mail(to, **others):
    return {hook: {"report": {"mailto": {"to": to}, **others}} for hook in ("alert", "onFailure")}


@pytest.fixture
def list_blocks(load_files, monkeypatch):
    def load(defaults, jobs, euid=0):
        monkeypatch.setattr(os, "geteuid", lambda: euid)
        named = [{"name": f"j{i}", "command": "x", "schedule": "@daily", **job} for i, job in enumerate(jobs)]
        result = load_files({"cronstable.yaml": json.dumps({"defaults": defaults, "jobs": named, "typo": 1})})
        assert result.config is None
        return result.reporters

    return load


@pytest.mark.parametrize(
    ("defaults", "jobs", "told"),
    [
        (ANN | mail("ann"), [{}], []),
        (ANN | mail("ann"), [], []),
        (mail("ann"), [ANN], []),
        (mail("ann"), [ANN, {}, ROOT], []),
        (mail("ann"), [], []),
        (mail("ann"), [{"usr": "ann", "workingDirectory": "~ann"}], []),
        ({"usr": "ann", "inheritEnvironment": False} | mail("ann"), [{}], []),
        (mail("ann"), [{"user": "no-such-user", "enabled": False}], []),
        (mail("root"), [ANN | mail("ann"), ANN, ROOT], ["root"]),
        (mail("root"), [], ["root"]),
        (ROOT | mail("ops"), [], ["ops"]),
        (mail("ops"), [ANN | mail("ann"), {}], ["ops"]),
        (ROOT | mail("ops, a@example.org") | {"importedFrom": {"host": "far"}}, [], ["a@example.org, root"]),
        (ROOT | mail("ops") | {"clusterPolicy": "EveryNode", "onNodes": ["far"]}, [], ["root"]),
        (ROOT | mail("ops") | {"clusterPolicy": "EveryNode", "onNodes": ["*"]}, [], ["ops"]),
    ],
)
def test_only_the_mailto_of_root_is_told(list_blocks, defaults, jobs, told):
    assert [block["mailto"]["to"] for block in list_blocks(defaults, jobs)] == told


def test_the_other_reporters_of_a_users_job_stay(list_blocks):
    site = {"mail": {"from": "a@example.org", "to": "ops@example.org"}}
    assert list_blocks(ANN | mail("ann", **site), [{}]) == (site,)


@pytest.mark.parametrize(("defaults", "jobs"), [(ANN, [{}]), ({}, [])])
def test_the_daemons_own_user_is_told(list_blocks, defaults, jobs):
    assert list_blocks(defaults | mail("ann"), jobs, euid=ANN["user"]) == ({"mailto": {"to": "ann"}},)
