"""A standalone script that switches user and executes a job: ``python -I -S exec_helper.py PLAN STATUS``.

``subprocess`` cannot switch users with vfork, and forking a large daemon is slow. This script costs about 10 ms.

PLAN is a descriptor with an ``ExecPlan`` as JSON. The job's environment is passed there, so that variables such as
LD_PRELOAD cannot affect this script while it is root. The script writes ``ok`` to the descriptor STATUS just before the
exec, and an error message if any step fails.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from typing import TypedDict

LAUNCH_FAILED = 127


class ExecPlan(TypedDict):
    """The command to execute and the ids to switch to. A ``uid`` or ``cwd`` of None is left unchanged."""

    argv: list[str]
    env: dict[str, str]
    cwd: str | None
    uid: int | None
    gid: int
    groups: list[int]


def switch(plan: ExecPlan, step: list[str]) -> None:
    """Set groups, gid, uid and directory, noting each step in ``step[0]``. Only root can set the first two."""
    step[0] = "set the groups of the job's user"
    try:
        os.setgroups(plan["groups"])
    except PermissionError:
        # Root in a container may lack this capability. It can still run a job as itself.
        if plan["uid"] not in (None, os.geteuid()) or plan["gid"] != os.getegid():
            raise
    step[0] = f"switch to gid {plan['gid']}"
    os.setgid(plan["gid"])
    if plan["uid"] is not None:
        step[0] = f"switch to uid {plan['uid']}"
        os.setuid(plan["uid"])
    if plan["cwd"] is not None:
        step[0] = f"enter the working directory {plan['cwd']!r} as the job's user"
        os.chdir(plan["cwd"])


def execute(argv: list[str], env: dict[str, str], directories: list[str]) -> None:
    """Execute the first usable ``argv[0]`` in ``directories``. If none works, raise the most informative error."""
    best_error: OSError | None = None
    for candidate in [argv[0]] if "/" in argv[0] else [f"{directory}/{argv[0]}" for directory in directories]:
        try:
            os.execve(candidate, argv, env)
        except (FileNotFoundError, NotADirectoryError) as error:
            best_error = best_error or error
        except PermissionError as error:
            # Prefer this error to "not found", but keep searching.
            best_error = error
    raise best_error or FileNotFoundError(2, "No such file or directory")


def main(plan_fd: int, status_fd: int) -> None:
    """Switch user and execute the command. Return only on failure."""
    # Python ignores these signals at startup, and the job would inherit that.
    for signum in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(signum, signal.SIG_DFL)
    os.set_inheritable(status_fd, False)
    with os.fdopen(plan_fd, "rb") as file:
        file.seek(0)
        plan: ExecPlan = json.load(file)
    # This call imports a module, which the job's user may not be allowed to read. Make it before the switch.
    directories = os.get_exec_path(plan["env"])
    step = [""]
    try:
        switch(plan, step)
        step[0] = f"execute {plan['argv'][0]!r}"
        os.write(status_fd, b"ok")
        execute(plan["argv"], plan["env"], directories)
    except Exception as error:  # noqa: BLE001 - no error here may be mistaken for the job's exit code
        reason = getattr(error, "strerror", None) or str(error)
        os.write(status_fd, f"cannot {step[0]}: {reason}".encode("utf-8", "replace")[:4000])


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
    os._exit(LAUNCH_FAILED)
