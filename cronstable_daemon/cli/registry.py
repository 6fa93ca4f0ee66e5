"""The table of our subcommands, and the constants that they share. It loads no plugin and no library."""

from enum import Enum
from typing import Final, NamedTuple

OK: Final = 0
FAILED: Final = 1
USAGE: Final = 2

DEFAULT_CONFIG: Final = "/etc/cronstable.d"

COMPLETE_VARIABLE: Final = "_CRONSTABLE_COMPLETE"
"""The variable through which a shell asks for completions (click's convention)."""


class Task(Enum):
    """The groups in which ``--help`` lists the subcommands. The daily ones come first."""

    SEE = "see what happened"
    WORK = "start, repair and stop work"
    WRITE = "write jobs"
    OPERATE = "operate nodes"
    PLAN = "plan schedules"


class Subcommand(NamedTuple):
    """One of our subcommands. ``path`` names its click command within this package, as ``module:attribute``.

    With ``ends_by_sigint``, Ctrl-C ends the process by that signal. A shell leaves a loop only then.
    """

    task: Task
    help: str
    path: str
    ends_by_sigint: bool = False

    @property
    def target(self) -> str:
        """The command's full name for an import."""
        return f"{__package__}.{self.path}"


COMMANDS: Final = {
    "status": Subcommand(Task.SEE, "show the status of a node's jobs", "remote.list_status:status_command"),
    "audit": Subcommand(
        Task.SEE, "say which work of a period is not done, and how to repair it", "remote.history.audit:audit_command"
    ),
    "runs": Subcommand(Task.SEE, "list the recent runs of a job, or of all", "remote.history.runs:runs_command"),
    "logs": Subcommand(Task.SEE, "show the output of a job's run, live with -f", "remote.logs:logs_command"),
    "why": Subcommand(Task.SEE, "ask a running node why a job ran, or did not", "remote.why:why_command"),
    "list": Subcommand(Task.SEE, "list the jobs of a running node", "remote.list_status:list_command"),
    "next": Subcommand(Task.SEE, "list when the jobs or an expression are due next", "remote.next_runs:next_command"),
    "actions": Subcommand(Task.SEE, "list who has done what, when and why", "remote.history.actions:actions_command"),
    "run": Subcommand(Task.WORK, "start a job now, or run a past occurrence again", "remote.run:run_command"),
    "rerun": Subcommand(
        Task.WORK, "run a failed occurrence again, and the jobs after it", "remote.repair.rerun:rerun_command"
    ),
    "backfill": Subcommand(
        Task.WORK, "run the occurrences of a range that have not succeeded", "remote.repair.backfill:backfill_command"
    ),
    "dismiss": Subcommand(Task.WORK, "give up occurrences that are not done", "remote.repair.dismiss:dismiss_command"),
    "cancel": Subcommand(Task.WORK, "cancel the active runs of a job", "remote.cancel:cancel_command"),
    "pause": Subcommand(Task.WORK, "pause the schedules of jobs for a while", "remote.control:pause_command"),
    "resume": Subcommand(Task.WORK, "resume paused jobs", "remote.control:resume_command"),
    "mute": Subcommand(Task.WORK, "suppress the alerts of jobs for a while", "remote.mute:mute_command"),
    "unmute": Subcommand(Task.WORK, "end a mute, and report what still fails", "remote.mute:unmute_command"),
    "init": Subcommand(Task.WRITE, "write a commented starter configuration", "init:init_command"),
    "import": Subcommand(Task.WRITE, "convert a crontab or other schedules to YAML", "importers:import_command"),
    "explain": Subcommand(Task.WRITE, "explain a cron expression in plain words", "schedule_tools:explain_command"),
    "diff": Subcommand(Task.WRITE, "compare a configuration with a node, or with another", "remote.diff:diff_command"),
    "schema": Subcommand(Task.WRITE, "print the JSON Schema of the configuration", "schema:schema_command"),
    "simulate": Subcommand(Task.WRITE, "test your jobs on simulated nodes, with faults", "simulate:simulate_command"),
    "test-alert": Subcommand(Task.WRITE, "send a sample through each reporter", "alert_test:alert_test_command"),
    "try": Subcommand(
        Task.WRITE, "run a job once on this machine, without a daemon", "trial.command:try_command", ends_by_sigint=True
    ),
    "switch": Subcommand(
        Task.WRITE, "move imported lines out of cron, or back", "crontab_import.switch:switch_command"
    ),
    "health": Subcommand(
        Task.OPERATE, "check that a node is ready, for probes and scripts", "remote.health:health_command"
    ),
    "drain": Subcommand(Task.OPERATE, "make a node hand over and stop leading", "remote.control:drain_command"),
    "undrain": Subcommand(Task.OPERATE, "let a drained node lead again", "remote.control:undrain_command"),
    "state": Subcommand(
        Task.OPERATE, "inspect, check, back up or migrate a state store", "state.commands:state_command"
    ),
    "plugins": Subcommand(Task.OPERATE, "list the installed plugins and their health", "plugins:plugins_command"),
    "completion": Subcommand(
        Task.OPERATE, "print the completion script for bash, zsh or fish", "completion:completion_command"
    ),
    "calendar": Subcommand(Task.PLAN, "export a node's upcoming runs as a calendar", "remote.plan:calendar_command"),
    "pressure": Subcommand(Task.PLAN, "show the minutes in which most jobs start", "remote.plan:pressure_command"),
    "suggest": Subcommand(Task.PLAN, "suggest quiet times for a new job", "remote.plan:suggest_command"),
    "duplicates": Subcommand(Task.PLAN, "list jobs that run the same command", "remote.plan:duplicates_command"),
}
"""Our commands by name, in the order of ``--help``."""

QUERIES: Final = frozenset({"actions", "audit", "health", "list", "next", "runs", "status", "why"})
"""The commands that print an answer and end. They run no job and write no file, so all their imports may be lazy."""
