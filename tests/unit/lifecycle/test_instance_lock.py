"""Which daemons count as the same, and which of them is refused."""

import itertools
import json
import os
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec import structs

from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.lifecycle.identity import DaemonNames, list_daemon_names
from cronstable_daemon.lifecycle.instance_lock import InstanceLock
from cronstable_daemon.system.directory_names import DirectoryNames
from cronstable_daemon.system.machine_names import Holder
from tests.daemons import virtual

JOB = {"name": "charge", "command": "true", "schedule": "@daily"}
SYNC = JOB | {"command": "sync ${TENANT:-all} $HOME $LC_ALL $THEIRS"}
STATE = {"state": {"path": "state"}}
SHARED = {"state": {"path": "state", "topology": "shared"}}
OTHER = JOB | {"name": "other"}
MANUAL = JOB | {"name": "alert-test", "schedule": "@manual"}
MANY = [JOB | {"name": f"job-{number}"} for number in range(1100)]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("link").symlink_to(".")


def find_names(file="a.yaml", path=None, hostname="host", crontab=None, **sections):
    if crontab is not None:
        Path(path).mkdir()
        Path(path, "crontab").write_text(crontab)
    Path(file).write_text(json.dumps({"jobs": [JOB]} | sections))
    result = load_once(path or file)
    assert result.config is not None, result.findings
    names = list_daemon_names(result.config, path=path or file, hostname=hostname, environ=os.environ)
    is_default_store = result.config.state is not None and result.config.state.is_default
    # The owner files decide whether two daemons have the same deployment of the default store.
    in_directory = () if is_default_store else names.in_directory
    return {*names.on_machine, *((names.directory, name) for name in in_directory)}


def make_lock(**parts):
    defaults = {
        **dict.fromkeys(["list_names", "read_environ", "machine", "directory", "own_name", "owner_file"], Mock()),
        "service_uid": None,
        "is_typed": False,
        "threads": Mock(run=AsyncMock(side_effect=lambda call, **_: call())),
        "clock": Mock(sleep=AsyncMock()),
        "log": Mock(),
    }
    return InstanceLock(**defaults | parts)


def with_variable(name, value):
    return {"jobs": [JOB | {"environment": [{"key": name, "value": value}]}]}


def in_postgres(url, **keys):
    return {"state": {"backend": "postgres", "postgres": {"url": f"postgresql://{url}", **keys}}}


def as_node(name):
    return STATE | {"cluster": {"backend": "filesystem", "nodeName": name, "filesystem": {"path": "/srv/lease"}}}


def copy_with(*jobs):
    return STATE | {"file": "b.yaml", "jobs": jobs}


def with_crontab(folder, text):
    return {"file": f"{folder}/a.yaml", "path": folder, "crontab": text, "jobs": [], "state": {"path": "/srv/state"}}


SAME = {
    "no state": ({}, {}),
    "a link": ({}, {"path": "link/a.yaml"}),
    "the file's directory": ({}, {"path": "."}),
    "only manual jobs": (STATE | {"jobs": [MANUAL]}, STATE | {"jobs": [MANUAL], "path": "."}),
    "another port": ({}, {"web": {"listen": ["http://127.0.0.1:1"]}}),
    "an edit before the reload": (STATE, STATE | {"jobs": [OTHER]}),
    "a copy": (STATE, {"file": "b.yaml", "state": {"path": "link/state/", "maxRunsPerJob": 5}}),
    "one more job": (STATE, copy_with(JOB, OTHER)),
    "one job fewer": (STATE | {"jobs": [JOB, OTHER]}, copy_with(OTHER)),
    "an edited job": (STATE, copy_with(JOB | {"command": "false", "schedule": "@hourly"})),
    "another variable": (STATE | with_variable("SHOP", "a"), STATE | with_variable("SHOP", "b") | {"file": "b.yaml"}),
    "another window": (STATE, copy_with(JOB) | {"state": {"path": "state", "catchUpWindow": "10m"}}),
    "one more than very many": (STATE | {"jobs": MANY}, copy_with(OTHER, *reversed(MANY))),
    "a database": (in_postgres("db"), copy_with(JOB, OTHER) | in_postgres("db")),
    "a line that has moved": (with_crontab("a", "@daily sync\n"), with_crontab("b", "# new\n@hourly sync\n")),
    "a node": (as_node("a"), as_node("a") | {"hostname": "other"}),
    "another container": (STATE, STATE | {"hostname": "other"}),
    "the default deployment": (STATE, {"hostname": "other", "state": {"path": "state", "deploymentId": "default"}}),
}
INDEPENDENT = {
    "a copy without state": ({}, {"file": "b.yaml"}),
    "a copy in memory": ({"state": {"backend": "memory"}}, {"file": "b.yaml", "state": {"backend": "memory"}}),
    "jobs": (STATE, copy_with(OTHER)),
    "a disabled job": (STATE, copy_with(JOB | {"enabled": False}, OTHER)),
    "a manual job": (STATE | {"jobs": [JOB, MANUAL]}, copy_with(OTHER, MANUAL)),
    "lines with the same number": (with_crontab("a", "@daily sync\n"), with_crontab("b", "@daily purge\n")),
    "host": ({}, {"hostname": "other"}),
    "hosts on a share": (SHARED, SHARED | {"hostname": "other"}),
    "node": (as_node("a"), as_node("b")),
    "election": [{"cluster": {"backend": "etcd", "etcd": {"electionName": name}}} for name in "ab"],
    "folder": (STATE, {"state": {"path": "other"}}),
    "deployment": (STATE, {"state": {"path": "state", "deploymentId": "b"}}),
    "server": (in_postgres("/cron?host=/run/a"), in_postgres("/cron?host=/run/b")),
    "role": (in_postgres("a@db"), in_postgres("b@db")),
}


@pytest.mark.parametrize("case", SAME | INDEPENDENT)
def test_only_the_same_daemons_share_a_name(case):
    first, second = (SAME | INDEPENDENT)[case]
    assert bool(find_names(**first) & find_names(**second)) == (case in SAME)


def test_the_names_do_not_change(monkeypatch):
    """Otherwise a daemon would start beside one of the previous release."""
    Path("a.yaml").write_text(json.dumps({"jobs": [JOB], "state": {"path": "/srv/state", "catchUpWindow": 600}}))
    config = structs.replace(load_once("a.yaml").config, file_keys={"/srv/a.yaml": set()})
    with monkeypatch.context() as patch:
        patch.setattr("os.stat", lambda path: Mock(st_dev=1, st_ino=2))
        names = list_daemon_names(config, path="/srv/a.yaml", hostname="host", environ={})
    hashes = "1a69d6614d478b54 170860737cccd576 ecec82b558885922 e6688b8e87b71e8f ea44cfa87746a5bd"
    released = {f"cronstable-{each}" for each in hashes.split()}
    assert released <= {*names.on_machine, *names.in_directory}


@pytest.mark.parametrize(
    ("name", "value", "shared"),
    [("SHOP", "{}", 0), ("DB_URL", "mysql://u:p@db/{}", 0), ("DB_URL", "mysql://u:{}@db/x", 2), ("PASSWORD", "{}", 2)],
)
def test_a_variable_tells_jobs_apart_unless_it_is_secret(monkeypatch, name, value, shared):
    names = []
    for each in ("first", "second"):
        monkeypatch.setenv(name, value.format(each))
        names.append(find_names(**with_variable(name, f"${{{name}}}")))
    assert len(names[0] & names[1]) == shared


@pytest.mark.parametrize(
    ("key", "value", "added", "is_same"),
    [
        ("executionTimeout", "2h", [], True),
        ("command", "2h", [JOB | {"name": "new"}], True),
        ("name", "1h", [], True),
        ("name", "2h", [], False),
    ],
)
def test_with_a_store_a_variable_counts_only_if_it_changes_a_name(monkeypatch, key, value, added, is_same):
    job = JOB | {"command": "echo ${TMO:-none}", key: "${TMO:-1h}"}
    first = find_names(jobs=[job], **STATE)
    monkeypatch.setenv("TMO", value)
    assert bool(first & find_names(jobs=[job, *added], **STATE)) == is_same


def make_container(tmp_path, *names, folder="state", can_stand_by=True, **parts):
    listed = DaemonNames([], str(tmp_path / folder), names, can_stand_by=can_stand_by)
    parts = {"directory": DirectoryNames(), "own_name": DirectoryNames(), **parts}
    return make_lock(list_names=lambda config: getattr(config, "names", listed), **parts)


@pytest.fixture
def no_shares(monkeypatch):
    monkeypatch.setattr("cronstable.system.mounts.MOUNT_TABLE", os.devnull)


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("keys", [{"can_stand_by": False}, {"is_typed": True}])
@virtual
async def test_containers_with_one_state_directory_exclude_each_other(tmp_path, no_shares, exists, keys):
    make = partial(make_container, tmp_path, **keys)
    if exists:
        os.mkdir("state")
    first, *others = make("a"), make("b"), make("a", folder="other")
    for lock in (first, *others):
        assert await lock.acquire(object()) is None
    os.makedirs("state", exist_ok=True)
    assert "another container" in await make("a").acquire(object())
    await first.follow(object())
    assert "another container" in await make("a").acquire(object())
    await first.hand_over("token")
    successor = make("a")
    assert await successor.acquire(object()) is None
    assert os.listdir("state") == []


@virtual
async def test_a_standby_waits_through_a_reload_and_a_stop_until_the_handover(tmp_path, no_shares):
    os.mkdir("state")
    old, new, neighbour = (make_container(tmp_path, name) for name in "aab")
    for lock in (old, new, neighbour):
        assert await lock.acquire(object()) is None
    # The old daemon gets a job of its neighbour, and must keep its own all the same.
    await old.follow(Mock(names=DaemonNames([], str(tmp_path / "state"), ["a", "b"], can_stand_by=True)))
    old.stop()
    await new.try_again(object())
    assert (new.awaited is None, await new.is_finishing("old")) == (False, False)
    await old.hand_over("old")
    await new.try_again(object())
    assert (new.awaited, await new.is_finishing("old")) == (None, True)


@virtual
async def test_a_lock_on_a_public_parent_does_not_keep_the_service_waiting(tmp_path, no_shares):
    stranger = make_container(tmp_path, "a")
    await stranger.acquire(object())
    os.mkdir("state")
    service = make_container(tmp_path, "a", directory=DirectoryNames(trusts_parents=False))
    assert (await service.acquire(object()), service.awaited) == (None, None)


@pytest.mark.parametrize(
    ("config", "theirs", "runs"),
    [
        ({"jobs": [SYNC]}, {"TENANT": "a"}, True),
        ({"jobs": [JOB | {"command": ["sh", "-c", "sync $TENANT"]}]}, {"TENANT": "a"}, True),
        ({"jobs": [SYNC]}, {"TENANT": "b", "HOME": "/", "LC_ALL": "C", "THEIRS": "a", "UNNAMED": "a"}, False),
        ({"jobs": [SYNC]}, {}, False),
        ({"jobs": [SYNC]}, PermissionError(), False),
        ({"jobs": [SYNC]}, TimeoutError(), False),
        ({"jobs": [SYNC]} | STATE, {"TENANT": "a"}, False),
    ],
)
@virtual
async def test_a_variable_of_a_command_counts_if_both_daemons_have_it(config, theirs, runs):
    Path("a.yaml").write_text(json.dumps(config))
    loaded, log = load_once("a.yaml").config, Mock()
    ours = dict.fromkeys(["TENANT", "HOME", "LC_ALL", "UNNAMED"], "b")
    lock = make_lock(
        list_names=partial(list_daemon_names, path="a.yaml", hostname="host", environ=ours),
        read_environ=Mock(side_effect=itertools.repeat(theirs)),
        machine=Mock(take=lambda name: Holder(42, 0) if name.endswith("-0") else None),
        directory=Mock(find=Mock(return_value=None), take=Mock(return_value=None)),
        log=log,
    )
    assert (await lock.acquire(loaded) is None) == runs
    await lock.follow(loaded)
    assert not log.method_calls


def test_the_password_of_the_store_is_in_no_name():
    assert find_names(**in_postgres("u:first@db/x")) == find_names(**in_postgres("u@db/x", password={"value": "other"}))


async def acquire(take, service_uid=None):
    log, threads = Mock(), Mock(run=AsyncMock(return_value=DaemonNames(["name"])))
    machine = Mock(take=Mock(side_effect=take))
    lock = make_lock(
        machine=machine,
        service_uid=service_uid,
        threads=threads,
        log=log,
    )
    return await lock.acquire(Mock()), [call[0] for call in log.method_calls]


@pytest.mark.parametrize(("service_uid", "holder_uid"), [(None, 1000), (900, 900), (900, 0)])
@virtual
async def test_the_refusal_names_the_holder(service_uid, holder_uid):
    refusal, _ = await acquire(lambda name: Holder(42, holder_uid), service_uid)
    assert f"process 42 (uid {holder_uid})" in refusal


@pytest.mark.parametrize("holder", [Holder(42, 1000), Holder()])
@virtual
async def test_another_user_cannot_keep_the_service_from_starting(holder):
    assert await acquire(lambda name: holder, 900) == (None, ["error"])


@virtual
async def test_after_a_conflict_a_running_daemon_keeps_its_other_jobs_and_names_the_shared_one():
    machine, log = Mock(take=lambda name: Holder(42, 0) if name == "a-0" else None), Mock()
    lock = make_lock(
        machine=machine,
        threads=Mock(run=AsyncMock(return_value=DaemonNames(["a", "b"], jobs={"a": "charge"}))),
        log=log,
    )
    await lock.follow(Mock())
    machine.keep_only.assert_called_once_with({"b-0"})
    assert "the job charge " in log.error.call_args.args[1]


@virtual
async def test_a_start_waits_a_moment_for_the_holder_to_stop():
    assert await acquire([Holder(42, 0), None]) == (None, [])


@virtual
async def test_a_system_that_forbids_the_names_gets_a_warning():
    assert await acquire(PermissionError) == (None, ["warning"])
