"""The table of built-in subcommands, and the constants that they share."""

from types import MappingProxyType
from typing import Final

OK: Final = 0
FAILED: Final = 1
USAGE: Final = 2

DEFAULT_CONFIG: Final = "/etc/cronstable.d"

COMPLETE_VARIABLE: Final = "_CRONSTABLE_COMPLETE"
"""The variable through which a shell asks for completions (click's convention)."""

COMMANDS: Final = MappingProxyType(
    {
        "audit": ("say which work of a period is not done, and how to repair it", "remote.history.audit:audit_command"),
        "backfill": (
            "run the occurrences of a range that have not succeeded",
            "remote.repair.backfill:backfill_command",
        ),
        "calendar": ("export a node's upcoming runs as a calendar", "remote.plan:calendar_command"),
        "cancel": ("cancel the active runs of a job", "remote.cancel:cancel_command"),
        "completion": ("print the completion script for bash, zsh or fish", "completion:completion_command"),
        "diff": ("compare a node's jobs with a configuration", "remote.diff:diff_command"),
        "dismiss": ("give up occurrences that are not done", "remote.repair.dismiss:dismiss_command"),
        "drain": ("make a node hand over and stop leading", "remote.control:drain_command"),
        "duplicates": ("list jobs that run the same command", "remote.plan:duplicates_command"),
        "explain": ("explain a cron expression in plain words", "schedule_tools:explain_command"),
        "health": ("check that a node is ready, for probes and scripts", "remote.health:health_command"),
        "import": ("convert a crontab or other schedules to YAML", "importers:import_command"),
        "init": ("write a commented starter configuration", "init:init_command"),
        "list": ("list the jobs of a running node", "remote.list_status:list_command"),
        "logs": ("show the output of a job's run, live with -f", "remote.logs:logs_command"),
        "next": ("list the next times an expression or a job is due", "next_runs:next_command"),
        "pause": ("pause the schedules of jobs for a while", "remote.control:pause_command"),
        "plugins": ("list the installed plugins and their health", "plugins:plugins_command"),
        "pressure": ("show the minutes in which most jobs start", "remote.plan:pressure_command"),
        "rerun": ("repeat a failed occurrence and the jobs that follow it", "remote.repair.rerun:rerun_command"),
        "resume": ("resume paused jobs", "remote.control:resume_command"),
        "run": ("start a job now, or run a past occurrence again", "remote.run:run_command"),
        "runs": ("list the recent runs of a job, or of all", "remote.history.runs:runs_command"),
        "schema": ("print the JSON Schema of the configuration", "schema:schema_command"),
        "simulate": ("test your jobs on simulated nodes, with faults", "simulate:simulate_command"),
        "status": ("show the status of a node's jobs", "remote.list_status:status_command"),
        "state": ("inspect, check, back up or migrate a state store", "state.commands:state_command"),
        "suggest": ("suggest quiet times for a new job", "remote.plan:suggest_command"),
        "test-alert": ("send a sample through each reporter", "alert_test.command:alert_test_command"),
        "undrain": ("let a drained node lead again", "remote.control:undrain_command"),
        "why": ("ask a running node why a job ran, or did not", "remote.why:why_command"),
    }
)
"""The help line of each subcommand and its click command, as ``module:attribute`` below ``cronstable.cli``."""

TASKS: Final = MappingProxyType(
    {
        "see what happened": ("status", "audit", "runs", "logs", "why", "list", "next"),
        "start, repair and stop work": ("run", "rerun", "backfill", "dismiss", "cancel", "pause", "resume"),
        "write jobs": ("init", "import", "explain", "diff", "schema", "simulate", "test-alert"),
        "operate nodes": ("health", "drain", "undrain", "state", "plugins", "completion"),
        "plan schedules": ("calendar", "pressure", "suggest", "duplicates"),
    }
)
"""The groups in which ``--help`` lists the subcommands. The daily ones come first."""

REPLACEABLE: Final = frozenset({"audit", "backfill", "dismiss", "drain", "health", "rerun", "test-alert", "undrain"})
"""The commands added after 2.0. A plugin may already use such a name, so its command takes precedence."""
