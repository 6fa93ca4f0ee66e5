"""A standalone script that executes a job: ``python -I -S exec_helper.py PLAN STATUS``.

It does the steps that a child of vfork must not do: switching users, and opening a path that may hang. Forking a large
daemon would be slower. This script costs about 10 ms. Importing json, signal or typing would double that.

PLAN is a descriptor with a marshalled ``ExecPlan``. The job's environment is passed there, so that variables such as
LD_PRELOAD cannot affect this script while it is root. The script writes ``ok`` to the descriptor STATUS just before the
exec, and an error message if any step fails. It notes each path behind the plan before it opens the path.
"""

import marshal
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
    from collections.abc import Callable
    from typing import TypedDict

    class ExecPlan(TypedDict):
        """The command to execute and the ids to switch to. A ``uid``, ``gid`` or ``cwd`` of None is left unchanged."""

        argv: list[str]
        env: dict[str, str]
        cwd: str | None
        uid: int | None
        gid: int | None
        groups: list[int]

else:
    import _signal as signal

LAUNCH_FAILED = 127


def switch(plan: ExecPlan, step: list[str]) -> None:
    """Set groups, gid and uid, noting each step in ``step[0]``. Only root can set the first two."""
    if plan["gid"] is None:
        return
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


def execute(argv: list[str], env: dict[str, str], directories: list[str], note: Callable[[str], None]) -> None:
    """Execute the first usable ``argv[0]`` in ``directories``. If none works, raise the most informative error."""
    best_error: OSError | None = None
    for candidate in [argv[0]] if "/" in argv[0] else [os.path.join(directory, argv[0]) for directory in directories]:
        note(candidate)
        try:
            os.execve(candidate, argv, env)
        except (FileNotFoundError, NotADirectoryError) as error:
            best_error = best_error or error
        except OSError as error:
            # Prefer this error to "not found", but keep searching.
            best_error = error
    raise best_error or FileNotFoundError(2, "No such file or directory")


def main(plan_fd: int, status_fd: int) -> None:
    """Switch user and execute the command. Return only on failure."""
    # Python ignores these signals at startup, and the job would inherit that.
    for signum in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(signum, signal.SIG_DFL)
    os.set_inheritable(status_fd, False)
    os.set_inheritable(plan_fd, False)
    size = os.fstat(plan_fd).st_size
    plan: ExecPlan = marshal.loads(os.pread(plan_fd, size, 0))

    def note(path: str) -> None:
        try:
            os.pwrite(plan_fd, os.fsencode(path) + b"\0", size)
        except OSError:
            return  # Only a message needs it.

    directories = plan["env"].get("PATH", os.defpath).split(os.pathsep)
    step = [""]
    try:
        switch(plan, step)
        if (cwd := plan["cwd"]) is not None:
            step[0] = f"enter the working directory {cwd!r}" + ("" if plan["gid"] is None else " as the job's user")
            note(cwd)
            os.chdir(cwd)
        step[0] = f"execute {plan['argv'][0]!r}"
        os.write(status_fd, b"ok")
        execute(plan["argv"], plan["env"], directories, note)
    except Exception as error:  # noqa: BLE001 - no error here may be mistaken for the job's exit code
        reason = getattr(error, "strerror", None) or str(error)
        if isinstance(error, FileNotFoundError) and step[0].startswith("execute"):
            reason += " (the command, or the interpreter in its first line)"
        os.write(status_fd, f"cannot {step[0]}: {reason}".encode("utf-8", "replace")[:4000])


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
    os._exit(LAUNCH_FAILED)
