"""User and group lookup, with a fake account database."""

import grp
import os
import pwd

import pytest

from cronstable.process.user import ProcessUser, UserSwitchError, resolve_process_user

ANNA = pwd.struct_passwd(("anna", "x", 1001, 100, "", "/home/anna", "/bin/sh"))


@pytest.fixture(autouse=True)
def accounts(monkeypatch: pytest.MonkeyPatch) -> None:
    def by_name(name: str) -> pwd.struct_passwd:
        return {"anna": ANNA}[name]

    def by_number(uid: int) -> pwd.struct_passwd:
        return {1001: ANNA}[uid]

    def group(name: str) -> grp.struct_group:
        return {"backup": grp.struct_group(("backup", "x", 34, []))}[name]

    monkeypatch.setattr(pwd, "getpwnam", by_name)
    monkeypatch.setattr(pwd, "getpwuid", by_number)
    monkeypatch.setattr(grp, "getgrnam", group)
    monkeypatch.setattr(os, "getgrouplist", lambda name, gid: [gid, 27])


HOME = (("HOME", "/home/anna"), ("LOGNAME", "anna"), ("USER", "anna"))


@pytest.mark.parametrize(
    ("user", "group", "expected"),
    [
        ("anna", None, ProcessUser(1001, 100, (100, 27), HOME)),
        (1001, None, ProcessUser(1001, 100, (100, 27), HOME)),
        ("anna", "backup", ProcessUser(1001, 34, (34, 27), HOME)),
        ("anna", 7, ProcessUser(1001, 7, (7, 27), HOME)),
        (4000, 7, ProcessUser(4000, 7, (7,))),
        (None, "backup", ProcessUser(None, 34, (34,))),
    ],
)
def test_names_resolve_to_ids(user: str | int | None, group: str | int | None, expected: ProcessUser) -> None:
    assert resolve_process_user(user, group, effective_uid=0, effective_gid=0) == expected


@pytest.mark.parametrize(
    ("user", "group", "words"),
    [
        ("otto", None, "there is no user 'otto'"),
        (4000, None, "uid 4000 has no account on this host, so group is needed"),
        ("anna", "wheel", "there is no group 'wheel'"),
        (None, None, "neither user nor group"),
    ],
)
def test_unknown_user_or_group_is_rejected(user: str | int | None, group: str | None, words: str) -> None:
    with pytest.raises(UserSwitchError, match=words):
        resolve_process_user(user, group, effective_uid=0, effective_gid=0)


def test_account_database_error_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(name: str) -> pwd.struct_passwd:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr(pwd, "getpwnam", fail)
    with pytest.raises(UserSwitchError, match="cannot be read: Input/output error"):
        resolve_process_user("anna", None, effective_uid=0, effective_gid=0)


@pytest.mark.parametrize(("user", "group"), [(4000, None), ("anna", "backup"), (None, 0)])
def test_only_root_can_switch_user(user, group):
    with pytest.raises(UserSwitchError, match="only root may switch, and the daemon runs as uid 1001"):
        resolve_process_user(user, group, effective_uid=1001, effective_gid=100)


@pytest.mark.parametrize(
    ("user", "group", "uid", "variables"),
    [("anna", None, 1001, HOME), (1001, "backup", 1001, HOME), (None, 34, 1001, ()), (4000, None, 4000, ())],
)
def test_the_daemons_own_user_needs_no_switch(user, group, uid, variables):
    found = resolve_process_user(user, group, effective_uid=uid, effective_gid=34)
    assert (found.needs_switch, found.variables) == (False, variables)
