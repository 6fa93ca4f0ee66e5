"""Resolves a job's ``user`` and ``group`` to numeric ids."""

import grp
import os
import pwd

from msgspec import Struct


class UserSwitchError(Exception):
    """The job cannot run as its configured user or group."""


class ProcessUser(Struct, frozen=True):
    """The ids that a job runs with. ``uid`` is None if only the group changes.

    ``variables``: the user's HOME, USER and LOGNAME, as cron sets them. Empty if only the group changes.
    ``needs_switch``: False if the daemon is not root and already runs as this user and group.
    """

    uid: int | None
    gid: int
    groups: tuple[int, ...]
    variables: tuple[tuple[str, str], ...] = ()
    needs_switch: bool = True

    def is_current(self) -> bool:
        """Return True if this process already has exactly these ids and groups."""
        uids = {os.getuid(), os.geteuid()}
        gids = {os.getgid(), os.getegid()}
        has_groups = {self.gid, *os.getgroups()} == {self.gid, *self.groups}
        return (self.uid is None or uids == {self.uid}) and gids == {self.gid} and has_groups


def resolve_process_user(
    user: str | int | None, group: str | int | None, *, effective_uid: int, effective_gid: int
) -> ProcessUser:
    """Look up ``user`` and ``group``. This can block, because account databases may be on the network.

    Raise UserSwitchError if a name is unknown or the daemon may not switch. There is no fallback to another user.
    """
    is_root = effective_uid == 0
    try:
        default_gid = None if is_root else effective_gid
        gid = default_gid if group is None else _resolve_group(group)
        if user is not None:
            wanted = _resolve_user(user, gid)
        elif gid is not None:
            wanted = ProcessUser(None, gid, (gid,))
        else:
            raise UserSwitchError("neither user nor group is given")
    except OSError as error:
        raise UserSwitchError(f"user/group: the account database cannot be read: {error.strerror or error}") from error
    if is_root:
        return wanted
    if wanted.uid not in (None, effective_uid) or wanted.gid != effective_gid:
        raise UserSwitchError(
            f"user/group: only root may switch, and the daemon runs as uid {effective_uid}; "
            "run the daemon as root, or remove the keys from the job"
        )
    return ProcessUser(wanted.uid, wanted.gid, wanted.groups, wanted.variables, needs_switch=False)


def _resolve_user(user: str | int, gid: int | None) -> ProcessUser:
    entry = _find_account(user)
    if entry is None:
        if not isinstance(user, int):
            raise UserSwitchError(f"user: there is no user {user!r} on this host")
        if gid is None:
            raise UserSwitchError(f"user: uid {user} has no account on this host, so group is needed as well")
        return ProcessUser(user, gid, (gid,))
    primary = entry.pw_gid if gid is None else gid
    return ProcessUser(entry.pw_uid, primary, tuple(os.getgrouplist(entry.pw_name, primary)), _list_variables(entry))


def read_own_variables() -> dict[str, str]:
    """Return HOME, LOGNAME and USER of this process's account, if it has one. This can block."""
    entry = _find_account(os.geteuid())
    return {} if entry is None else dict(_list_variables(entry))


def _list_variables(entry: pwd.struct_passwd) -> tuple[tuple[str, str], ...]:
    return ("HOME", entry.pw_dir), ("LOGNAME", entry.pw_name), ("USER", entry.pw_name)


def _find_account(user: str | int) -> pwd.struct_passwd | None:
    try:
        return pwd.getpwuid(user) if isinstance(user, int) else pwd.getpwnam(user)
    except KeyError, OverflowError:
        return None


def _resolve_group(group: str | int) -> int:
    if isinstance(group, int):
        return group
    try:
        return grp.getgrnam(group).gr_gid
    except KeyError:
        raise UserSwitchError(f"group: there is no group {group!r} on this host") from None
