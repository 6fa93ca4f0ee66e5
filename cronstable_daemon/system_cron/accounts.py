"""Asks this machine whether cron can start a job for an account."""

import ctypes
import grp
import os
import pwd
import subprocess
from contextlib import suppress
from typing import Final

_PAM_TTY: Final = 3
_PAM_SILENT: Final = 0x8000
_PAM_CONV_ERR: Final = 19
_HOME_TIMEOUT: Final = 10.0
_Answer: Final = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_void_p)


class _Conversation(ctypes.Structure):
    _fields_ = (("answer", _Answer), ("data", ctypes.c_void_p))


def is_refused_by_pam(service: str, user: str) -> bool:
    """Make the check of an account that cron makes before each job. It covers expiry, access rules and directories."""
    try:
        pam = ctypes.CDLL("libpam.so.0")
    except OSError:
        return False  # Then cron has no PAM either.
    conversation = _Conversation(_Answer(lambda *_: _PAM_CONV_ERR), None)
    handle = ctypes.c_void_p()
    if pam.pam_start(service.encode(), os.fsencode(user), ctypes.byref(conversation), ctypes.byref(handle)):
        return True
    pam.pam_set_item(handle, _PAM_TTY, b"cron")
    result: int = pam.pam_acct_mgmt(handle, _PAM_SILENT)
    pam.pam_end(handle, result)
    return result != 0


def can_enter(user: str, directory: str) -> bool:
    """Return True if the user can enter a directory. Only an attempt also covers ACLs and network file systems."""
    account = pwd.getpwnam(user)
    if not os.path.isabs(directory):
        return False
    try:
        done = subprocess.run(
            ["/bin/sh", "-c", 'cd "$1"', "sh", directory],
            user=account.pw_uid,
            group=account.pw_gid,
            extra_groups=os.getgrouplist(user, account.pw_gid),
            env={},
            cwd="/",
            stdin=subprocess.DEVNULL,
            capture_output=True,
            start_new_session=True,
            timeout=_HOME_TIMEOUT,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return False
    return done.returncode == 0


def list_domains(user: str) -> set[str]:
    """Return the names by which limits.conf can mean a user."""
    domains = {user} if user == "root" else {user, "*"}
    for number in os.getgrouplist(user, pwd.getpwnam(user).pw_gid):
        with suppress(KeyError):  # The group has no name.
            domains.add(f"@{grp.getgrgid(number).gr_name}")
    return domains
