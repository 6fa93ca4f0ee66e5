"""Hooks for a job key, two checks, a service, a notifier and a command. The other modules load on demand."""

import shlex
from collections.abc import Iterable, Mapping, Sequence

from cronstable.api import (
    CliCommand,
    ConfigFragment,
    InvalidSettings,
    Job,
    Json,
    NotifierBackend,
    Problem,
    Section,
    ServiceProvider,
    Severity,
    hookimpl,
)

ID = "https://example.org/cronstable-extras"
FILE = {"type": "string", "minLength": 1, "description": "The file to write."}


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Add the job key ``extrasTeam``, which is also allowed under ``defaults``."""
    team = {"type": "string", "description": "The team on call for this job.", "examples": ["billing"]}
    yield ConfigFragment(id=f"{ID}/team", schemas={"jobs[].extrasTeam": team})


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Warn about jobs without a team if other jobs in the file have one. A schema cannot express this."""
    jobs = config.get("jobs")
    if not isinstance(jobs, Sequence):
        return
    with_team = [isinstance(job, Mapping) and "extrasTeam" in job for job in jobs]
    if any(with_team):
        for i, named in enumerate(with_team):
            if not named:
                yield Problem(
                    path=("jobs", i, "name"),
                    message="this job has no team and others have",
                    severity=Severity.ADVISORY,
                    hint="add `extrasTeam`, or set it once under defaults",
                )


@hookimpl
def cronstable_check_jobs(jobs: Sequence[Job]) -> Iterable[Problem]:
    """Warn about a crontab line that was left behind when its job moved to YAML."""
    # A command that is written as a list arrives as a tuple.
    commands = [job.command if isinstance(job.command, str) else shlex.join(job.command) for job in jobs]
    moved = {commands[i]: job.name for i, job in enumerate(jobs) if not job.options.from_crontab}
    for i, job in enumerate(jobs):
        if job.options.from_crontab and commands[i] in moved:
            message = f"job `{moved[commands[i]]}` has the same command"
            yield Problem(("jobs", i, "command"), message, Severity.ADVISORY, hint="remove one of the two")


@hookimpl
def cronstable_services() -> Iterable[ServiceProvider]:
    """Register the service behind the top-level key ``extrasReadyFile``."""
    schema = {
        "$id": f"{ID}/readyFile",
        "type": "object",
        "additionalProperties": False,
        "required": ["file"],
        "properties": {"file": FILE, "interval": {"type": "number", "exclusiveMinimum": 0, "default": 10}},
        "examples": [{"file": "/run/cronstable.alive"}],
    }
    yield ServiceProvider(
        name="extrasReadyFile", section="extrasReadyFile", factory="cronstable_extras.ready_file:make", schema=schema
    )


@hookimpl
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Register the ``journal`` reporter."""
    schema = {
        "$id": f"{ID}/journal",
        "type": "object",
        "additionalProperties": False,
        "properties": {"file": FILE},
        "examples": [{"file": "/var/log/cronstable.journal"}],
    }
    yield NotifierBackend(name="journal", factory="cronstable_extras.journal:make", schema=schema, parse=parse_journal)


def parse_journal(section: Section) -> Section:
    """Require the file. The schema cannot, because it sees a job's section without the keys of ``defaults``."""
    if "file" not in section:
        raise InvalidSettings([Problem((), "`file` is missing", hint="add it here or in `defaults`")])
    return section


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable extras-teams``."""
    yield CliCommand(name="extras-teams", help="Count the jobs of each team.", target="cronstable_extras.command:teams")
