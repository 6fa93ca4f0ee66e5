"""The hooks that plugins implement. They are synchronous functions, called only at start and on reload."""

# A hook specification has no body.
# mypy: disable-error-code="empty-body"

from collections.abc import Iterable, Mapping, Sequence

import pluggy

from cronstable.model.finding import Problem
from cronstable.model.job import Job, Json
from cronstable.plugin.descriptors import (
    CalendarSource,
    CliCommand,
    ConfigFragment,
    ElectionBackend,
    LogStoreBackend,
    NotifierBackend,
    ObserverProvider,
    RuleProvider,
    RunnerBackend,
    ServiceProvider,
    StateStoreBackend,
)

PROJECT = "cronstable"
ENTRY_POINT_GROUP = "cronstable.plugins"
CHECK_CONFIG = "cronstable_check_config"
CHECK_JOBS = "cronstable_check_jobs"

hookspec = pluggy.HookspecMarker(PROJECT)
hookimpl = pluggy.HookimplMarker(PROJECT)


@hookspec
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Yield election backends, which users select with ``cluster.backend``.

    A whole plugin::

        from cronstable.api import Capability, ElectionBackend, hookimpl

        @hookimpl
        def cronstable_election_backends():
            yield ElectionBackend(
                name="zookeeper",
                factory="cronstable_zookeeper.backend:make",
                schema=SCHEMA,
                capabilities=frozenset({Capability.LEASE}),
            )
    """


@hookspec
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Yield durable state stores.

    A whole plugin::

        from cronstable.api import StateStoreBackend, hookimpl

        @hookimpl
        def cronstable_state_stores():
            yield StateStoreBackend(name="sqlite", factory="cronstable_sqlite.store:make", schema=SCHEMA)
    """


@hookspec
def cronstable_notifiers() -> Iterable[NotifierBackend]:
    """Yield notifiers, which deliver job results and changes of leadership and quorum.

    A whole plugin::

        from cronstable.api import NotifierBackend, hookimpl

        @hookimpl
        def cronstable_notifiers():
            yield NotifierBackend(name="pager", factory="cronstable_pager:make", schema=SCHEMA)
    """


@hookspec
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Yield runners, which hand a job's runs to another system.

    A whole plugin::

        from cronstable.api import RunnerBackend, hookimpl

        @hookimpl
        def cronstable_runners():
            yield RunnerBackend(name="batch", factory="cronstable_batch:Batch", schema=SCHEMA, idempotent=True)
    """


@hookspec
def cronstable_run_observers() -> Iterable[ObserverProvider]:
    """Yield observers, which are notified of the start and the end of each run.

    A whole plugin::

        from contextlib import nullcontext

        from cronstable.api import Observer, ObserverProvider, hookimpl

        class Label(Observer):
            def on_starting(self, job, key, variables):
                variables["AUDIT_LABEL"] = f"{job.name}/{key.run_id}"

        def observe(context):
            return nullcontext(Label())

        @hookimpl
        def cronstable_run_observers():
            yield ObserverProvider(name="audit", factory=f"{__name__}:observe")
    """


@hookspec
def cronstable_calendar_sources() -> Iterable[CalendarSource]:
    """Yield sources of the dates that jobs leave out with ``except``.

    The example allows ``calendars: {sabbatical: {year: 2030}}``.

    A whole plugin::

        from datetime import date

        from cronstable.api import CalendarDates, CalendarSource, Exclusion, hookimpl

        def read(year, context):
            return CalendarDates([Exclusion(date(year, 1, 1), date(year + 1, 1, 1), "a year off")])

        @hookimpl
        def cronstable_calendar_sources():
            schema = {"$id": "https://example.org/cronstable/year", "type": "integer", "examples": [2030]}
            yield CalendarSource(name="year", factory=f"{__name__}:read", schema=schema)
    """


@hookspec
def cronstable_admission_rules() -> Iterable[RuleProvider]:
    """Yield admission rules, which let attempts start, wait or be skipped.

    The example lets at most ten runs be active.

    A whole plugin::

        from cronstable.api import Admission, RuleProvider, RuleScope, hookimpl

        class AtMostTen:
            def __init__(self, context):
                pass

            def get_scope(self, job):
                return RuleScope(pool="all", limit=10)

            def decide(self, request, view):
                is_full = len(view.list_pool("all")) >= 10
                return Admission.wait("ten runs are active", pool="all") if is_full else Admission.start()

        @hookimpl
        def cronstable_admission_rules():
            yield RuleProvider(name="ten", factory=f"{__name__}:AtMostTen")
    """


@hookspec
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Yield JSON Schemas for additional configuration keys.

    A whole plugin::

        from cronstable.api import ConfigFragment, hookimpl

        @hookimpl
        def cronstable_config_fragments():
            yield ConfigFragment(
                id="https://example.org/cronstable/team",
                schemas={"jobs[].team": {"type": "string", "examples": ["billing"]}},
            )
    """


@hookspec
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Yield the problems in one YAML file that JSON Schema cannot detect, such as conflicting keys.

    The host calls it once for each YAML file, also for an included one, and never for a crontab. ``config`` has that
    file's own sections and jobs, with defaults merged and variables expanded. Problem paths are relative to it. Do not
    modify it. For a rule that every job must follow, use ``cronstable_check_jobs``.

    A whole plugin::

        from cronstable.api import Problem, hookimpl

        @hookimpl
        def cronstable_check_config(config):
            for i, job in enumerate(config.get("jobs", [])):
                if "team" not in job:
                    yield Problem(path=("jobs", i, "name"), message="every job here names its team")
    """


@hookspec
def cronstable_check_jobs(jobs: Sequence[Job], sections: Mapping[str, Mapping[str, Json]]) -> Iterable[Problem]:
    """Yield the problems of all jobs together, after includes and defaults, and with the jobs of crontabs.

    The host calls it once for each load that has no other error so far. Do not modify the jobs. A problem's path is
    ``("jobs", i, KEY, ...)``, with the index in ``jobs`` and the keys as in YAML. The host finds the file and line: in
    the job, in the ``defaults`` that it inherits, or in its crontab. An error of a disabled job becomes an advisory.

    A plugin may leave out the argument ``sections``. It has the sections of all files by name, such as ``web``. A
    problem's path may also begin with such a name. ``cluster`` has the ``nodeName`` and ``electLeader`` in force.

    A whole plugin::

        from cronstable.api import Problem, hookimpl

        @hookimpl
        def cronstable_check_jobs(jobs):
            for i, job in enumerate(jobs):
                text = job.command if isinstance(job.command, str) else " ".join(job.command)
                if "reboot" in text:
                    yield Problem(path=("jobs", i, "command"), message="no job may reboot the machine")
    """


@hookspec
def cronstable_services() -> Iterable[ServiceProvider]:
    """Yield long-running services that run inside the daemon.

    A whole plugin::

        from cronstable.api import ServiceProvider, hookimpl

        @hookimpl
        def cronstable_services():
            yield ServiceProvider(name="mqtt", factory="cronstable_mqtt:make", section="mqtt", schema=SCHEMA)
    """


@hookspec
def cronstable_log_stores() -> Iterable[LogStoreBackend]:
    """Yield stores for the whole output of runs. Each owns a top-level section, and a configuration may use one.

    A whole plugin::

        from cronstable.api import LogStoreBackend, hookimpl

        @hookimpl
        def cronstable_log_stores():
            yield LogStoreBackend(name="loki", factory="cronstable_loki:open_store", section="loki", schema=SCHEMA)
    """


@hookspec
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Yield subcommands of ``cronstable``.

    A whole plugin::

        from cronstable.api import CliCommand, hookimpl

        @hookimpl
        def cronstable_cli_commands():
            yield CliCommand(name="team-report", help="List the jobs of a team.", target="cronstable_team:command")
    """
