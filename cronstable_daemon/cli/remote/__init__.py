"""The commands that use the HTTP API of a running node. Start at ``node_options.py``, and then ``cancel.py``.

Each call of ``cronstable`` reads the table below, so this module imports no command.
"""

from typing import Final

from cronstable_daemon.cli.registry import Subcommand, Task

COMMANDS: Final = {
    "status": Subcommand(
        Task.SEE, 1, "show the status of a node's jobs", "cronstable_daemon.cli.remote.list_status:status_command"
    ),
    "audit": Subcommand(
        Task.SEE,
        2,
        "say which work of a period is not done, and how to repair it",
        "cronstable_daemon.cli.remote.history.audit:audit_command",
    ),
    "runs": Subcommand(
        Task.SEE,
        3,
        "list the recent runs of a job, or of all",
        "cronstable_daemon.cli.remote.history.runs:runs_command",
    ),
    "logs": Subcommand(
        Task.SEE, 4, "show the output of a job's run, live with -f", "cronstable_daemon.cli.remote.logs:logs_command"
    ),
    "why": Subcommand(
        Task.SEE, 5, "ask a running node why a job ran, or did not", "cronstable_daemon.cli.remote.why:why_command"
    ),
    "list": Subcommand(
        Task.SEE, 6, "list the jobs of a running node", "cronstable_daemon.cli.remote.list_status:list_command"
    ),
    "next": Subcommand(
        Task.SEE,
        7,
        "list the next times an expression or a job is due",
        "cronstable_daemon.cli.remote.next_runs:next_command",
    ),
    "actions": Subcommand(
        Task.SEE,
        8,
        "list who has done what, when and why",
        "cronstable_daemon.cli.remote.history.actions:actions_command",
    ),
    "run": Subcommand(
        Task.WORK, 1, "start a job now, or run a past occurrence again", "cronstable_daemon.cli.remote.run:run_command"
    ),
    "rerun": Subcommand(
        Task.WORK,
        2,
        "repeat a failed occurrence and the jobs that follow it",
        "cronstable_daemon.cli.remote.repair.rerun:rerun_command",
    ),
    "backfill": Subcommand(
        Task.WORK,
        3,
        "run the occurrences of a range that have not succeeded",
        "cronstable_daemon.cli.remote.repair.backfill:backfill_command",
    ),
    "dismiss": Subcommand(
        Task.WORK,
        4,
        "give up occurrences that are not done",
        "cronstable_daemon.cli.remote.repair.dismiss:dismiss_command",
    ),
    "cancel": Subcommand(
        Task.WORK, 5, "cancel the active runs of a job", "cronstable_daemon.cli.remote.cancel:cancel_command"
    ),
    "pause": Subcommand(
        Task.WORK, 6, "pause the schedules of jobs for a while", "cronstable_daemon.cli.remote.control:pause_command"
    ),
    "resume": Subcommand(Task.WORK, 7, "resume paused jobs", "cronstable_daemon.cli.remote.control:resume_command"),
    "mute": Subcommand(
        Task.WORK,
        8,
        "hold back the alerts of jobs for a while",
        "cronstable_daemon.cli.remote.mute:mute_command",
    ),
    "unmute": Subcommand(
        Task.WORK,
        9,
        "end a mute, and tell what still fails",
        "cronstable_daemon.cli.remote.mute:unmute_command",
    ),
    "diff": Subcommand(
        Task.WRITE, 4, "compare a node's jobs with a configuration", "cronstable_daemon.cli.remote.diff:diff_command"
    ),
    "health": Subcommand(
        Task.OPERATE,
        1,
        "check that a node is ready, for probes and scripts",
        "cronstable_daemon.cli.remote.health:health_command",
    ),
    "drain": Subcommand(
        Task.OPERATE,
        2,
        "make a node hand over and stop leading",
        "cronstable_daemon.cli.remote.control:drain_command",
    ),
    "undrain": Subcommand(
        Task.OPERATE,
        3,
        "let a drained node lead again",
        "cronstable_daemon.cli.remote.control:undrain_command",
    ),
    "calendar": Subcommand(
        Task.PLAN,
        1,
        "export a node's upcoming runs as a calendar",
        "cronstable_daemon.cli.remote.plan:calendar_command",
    ),
    "pressure": Subcommand(
        Task.PLAN, 2, "show the minutes in which most jobs start", "cronstable_daemon.cli.remote.plan:pressure_command"
    ),
    "suggest": Subcommand(
        Task.PLAN, 3, "suggest quiet times for a new job", "cronstable_daemon.cli.remote.plan:suggest_command"
    ),
    "duplicates": Subcommand(
        Task.PLAN, 4, "list jobs that run the same command", "cronstable_daemon.cli.remote.plan:duplicates_command"
    ),
}
