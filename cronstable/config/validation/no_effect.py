"""Names the keys that can have no effect, because of other keys or a missing section."""

import re
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from cronstable.config.jobs import JobCollector
from cronstable.config.merge import Layer
from cronstable.config.report_sections import parse_notifier_settings
from cronstable.config.validation.run_results import check_searched_command
from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import Job, JobOptions, Json, choose_hook_key, reads_stdout
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy, OnLeaseLost, OnMissed, read_retry_policy
from cronstable.plugin.manager import Plugins

_HOOKS: Final = ("onFailure", "onPermanentFailure", "onSuccess", "onLate", "alert")
_PROCESS_SETTINGS: Final = ("env_file", "user", "group", "workingDirectory", "priority", "memoryLimit")
_ADD_CLUSTER: Final = "add a `cluster` section, or remove it"
_ONCE: Final = re.compile(r"""(?<![\w.-])cronstable["']?[\s\\]+once(?!\S)""")
_USE_SSH: Final = (
    "for one run among several machines, write `clusterPolicy: Leader` and `ssh: {hosts: [...], command: ...}`"
)


class _Check(Struct, frozen=True):
    """The dotted ``key`` has no effect for a job that ``applies`` accepts, unless a section in ``unless`` exists.

    ``applies`` may read a job's options, whether it has a runner or a list as its command, and its kind of schedule.
    """

    key: str
    applies: Callable[[Job], object]
    reason: str
    hint: str
    unless: tuple[str, ...] = ()
    in_defaults: bool = True


def _get(options: JobOptions, *path: str) -> Any:
    """Return the value at a path in ``raw``, or None."""
    value: Any = options.raw
    for key in path:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def _captures_nothing(job: Job) -> bool:
    return not (job.options.capture_stdout or job.options.capture_stderr)


def _reads_nothing(job: Job) -> bool:
    return not (reads_stdout(job.options) or job.options.capture_stderr)


def _has_capped_delay(job: Job) -> bool:
    retry = read_retry_policy(job.options.raw)
    return retry.allows(1) and retry.initial > retry.longest


def _ends_before_limit(job: Job) -> bool:
    timeout, limit = job.options.execution_timeout, _get(job.options, "sla", "maxRuntimeSeconds")
    return timeout is not None and limit is not None and timeout + job.options.kill_timeout < limit


def _overrides_utc(job: Job) -> bool:
    return job.options.timezone is not None and not (job.options.utc and job.options.timezone.endswith("UTC"))


def _guards_lease(job: Job) -> bool:
    return job.options.on_lease_lost is not OnLeaseLost.CONTINUE


_NO_OUTPUT: Final = ("while no output is captured", "set `captureStdout: true` or `captureStderr: true`")
_NO_TIMES: Final = ("for a job without scheduled times", "remove it, or give the job a schedule with times")

_CHECKS: Final = (
    _Check(
        "failsWhen.producesStdout",
        lambda job: job.options.fails_when.produces_stdout and not reads_stdout(job.options),
        "on stdout, which the daemon does not read",
        "remove `captureStdout: false`",
    ),
    _Check(
        "failsWhen.outputContains",
        lambda job: job.options.fails_when.output_contains and not reads_stdout(job.options),
        "on stdout, which the daemon does not read",
        "remove `captureStdout: false`",
    ),
    _Check(
        "failsWhen.producesStderr",
        lambda job: job.options.fails_when.produces_stderr and not job.options.capture_stderr,
        "while stderr is not captured",
        "set `captureStderr: true`",
    ),
    _Check(
        "outputAsMessage",
        lambda job: job.options.output_as_message and not job.options.capture_stdout,
        "while stdout is not captured",
        "set `captureStdout: true`",
    ),
    _Check(
        "outputAsMessage",
        lambda job: job.options.output_as_message and not _get(job.options, "onSuccess", "report"),
        "without a reporter in `onSuccess`",
        "add `onSuccess.report`",
    ),
    *(_Check(key, _reads_nothing, *_NO_OUTPUT) for key in ("saveLimit", "maxLineLength")),
    _Check("streamPrefix", lambda job: job.options.stream_prefix and _captures_nothing(job), *_NO_OUTPUT),
    _Check("archiveOutput", lambda job: job.options.archive_output and _captures_nothing(job), *_NO_OUTPUT),
    _Check("monitor.log", lambda job: _get(job.options, "monitor", "log") and _captures_nothing(job), *_NO_OUTPUT),
    _Check(
        "archiveOutput",
        lambda job: job.options.archive_output and not job.options.save_limit,
        "with `saveLimit: 0`",
        "raise `saveLimit`",
    ),
    _Check(
        "redactArchivedSecrets",
        lambda job: not (job.options.redact_archived_secrets or job.options.archive_output),
        "without `archiveOutput`",
        "set `archiveOutput: true`, or `maskSecrets: false` in a reporter that needs unmasked output",
    ),
    _Check(
        "shell",
        lambda job: isinstance(job.command, tuple) and job.options.shell not in ("", "/bin/sh"),
        "on a command that is a list",
        "write the command as one string",
    ),
    _Check(
        "utc",
        _overrides_utc,
        "beside `timezone`",
        "remove it, or write `timezone: null` in this job",
        in_defaults=False,
    ),
    _Check("onFailure.retry.initialDelay", _has_capped_delay, "beyond `maximumDelay`", "raise `maximumDelay`"),
    _Check(
        "sla.maxRuntimeSeconds",
        _ends_before_limit,
        "while `executionTimeout` ends each run earlier",
        "lower it, or raise `executionTimeout`",
    ),
    _Check("sla.lateAfterSeconds", lambda job: not job.schedule.timed, *_NO_TIMES),
    _Check("except", lambda job: job.options.calendars and not job.schedule.timed, *_NO_TIMES),
    _Check("onlyOn", lambda job: job.options.only_on and not job.schedule.timed, *_NO_TIMES),
    _Check("onMissed", lambda job: job.options.on_missed is not OnMissed.SKIP and not job.schedule.timed, *_NO_TIMES),
    _Check(
        "onPaused",
        lambda job: (
            job.options.repairs_paused and job.options.on_missed is not OnMissed.RUN_ALL and not job.options.rule_keys
        ),
        "without `onMissed: run-all`",
        "add that key to the job, or remove this one",
    ),
    _Check("onUnfinishedClaim", lambda job: job.options.rerun_unfinished and not job.schedule.timed, *_NO_TIMES),
    _Check(
        "atEachStart",
        lambda job: job.options.at_each_start and not job.schedule.reboot,
        "without `@reboot`",
        "add `@reboot` to `schedule`, which may be a list",
    ),
    _Check(
        "onlyIfLastSucceeded",
        lambda job: job.options.only_if_last_succeeded and job.schedule.manual,
        "on manual starts",
        "remove it",
    ),
    _Check(
        "catchupJitterSeconds",
        lambda job: job.options.catch_up_jitter and job.options.on_missed is OnMissed.SKIP,
        "without late starts, and delays no other start",
        "set `onMissed`, or spread the jobs with `H` in `schedule`",
        unless=("cluster",),
    ),
    _Check(
        "onUnfinishedClaim",
        lambda job: job.options.rerun_unfinished,
        "without `state` or `cluster`, which remember an interrupted run",
        "add a `state` section",
        unless=("cluster", "state"),
    ),
    _Check(
        "clusterPolicy",
        lambda job: job.options.cluster_policy is ClusterPolicy.LEADER,
        "without `cluster`, so every daemon with this file runs the job",
        _ADD_CLUSTER,
        unless=("cluster",),
    ),
    _Check("onLeaseLost", _guards_lease, "without `cluster`", _ADD_CLUSTER, unless=("cluster",)),
    _Check(
        "onLeaseLost",
        lambda job: _guards_lease(job) and job.options.cluster_policy is ClusterPolicy.EVERY_NODE,
        "on an `EveryNode` job, which needs no lease",
        "remove it",
    ),
)

_EVENT_SECTIONS: Final = {
    "leader": ("cluster",),
    "quorum": ("cluster",),
    "state": ("state",),
    "node": ("cluster", "state"),
}
"""By the first word of an event, the sections of which it needs one."""


def check_jobs(job_set: JobCollector, jobs: Sequence[Job], sections: Collection[str], plugins: Plugins) -> None:
    """Report the keys without effect in the enabled YAML ``jobs``. ``sections`` are the top-level keys in use."""
    groups: dict[Hashable, list[Job]] = {}
    for job in jobs:
        kind = (job.runner, type(job.command), job.schedule.timed, job.schedule.reboot)
        groups.setdefault((id(job.options), *kind), []).append(job)
    for check in _CHECKS:
        if not any(section in sections for section in check.unless):
            problem = _advise(tuple(check.key.split(".")), f"`{check.key}` has no effect {check.reason}", check.hint)
            # Jobs that share their options have the same keys, so one job shows whether the key is written at all.
            found = []
            for group in groups.values():
                if check.applies(group[0]) and _find_layer(job_set, group[0], problem.path):
                    found += group
            _report(job_set, problem, found, jobs, in_defaults=check.in_defaults)
    _check_dropping_policies(job_set, jobs)
    _check_competing_nodes(job_set, jobs)
    _check_process_defaults(job_set, jobs)
    _check_reports(job_set, jobs, plugins)
    for job in job_set.jobs:  # The line of a crontab can get its texts from `sharedDefaults`.
        for problem in check_searched_command(job):
            job_set.report_at(job.name, problem, "cronstable")
    if job_set.by_name:
        for layer in job_set.list_unused_defaults():
            hint = "rename it to `sharedDefaults` to reach the jobs of all files, or move it to the file of its jobs"
            job_set.report_once(layer, _advise((), "`defaults` has no effect, because no job inherits it", hint))


def _check_dropping_policies(job_set: JobCollector, jobs: Sequence[Job]) -> None:
    """Report the policies that drop an occurrence, although ``onMissed: run-all`` asks for each."""
    path = ("concurrencyPolicy",)
    for job in jobs:
        if job.options.on_missed is not OnMissed.RUN_ALL or not job.schedule.timed:
            continue
        policy = job.options.concurrency_policy
        drops_occurrences = policy in (ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE)
        if drops_occurrences and (layer := _find_layer(job_set, job, path)):
            message = f"`{policy.value}` drops an occurrence when runs overlap, but `onMissed: run-all` needs each"
            hint = "write `concurrencyPolicy: Queue` in that job, which lets the occurrence wait"
            if job.options.cluster_scoped:
                hint = "keep it if the job needs `concurrencyScope: cluster`, which `Queue` does not support"
            job_set.report_once(layer, _advise(path, message, hint))


def _check_competing_nodes(job_set: JobCollector, jobs: Sequence[Job]) -> None:
    """Report the ``EveryNode`` jobs that look as if they were meant to run on only one of their nodes."""
    for job in (job for job in jobs if job.options.cluster_policy is ClusterPolicy.EVERY_NODE):
        found = {}
        if job.options.cluster_scoped and job.options.concurrency_policy is ConcurrencyPolicy.FORBID:
            found["concurrencyScope"] = "a cluster-wide `Forbid` only prevents overlaps, so a later node runs it again"
        if _ONCE.search(job.command if isinstance(job.command, str) else " ".join(job.command)):
            found["command"] = "a node that loses `cronstable once` records a success, and starts the children early"
        for key, effect in found.items():
            if layer := _find_layer(job_set, job, (key,)):
                job_set.report_once(layer, _advise((key,), f"in an `EveryNode` job, {effect}", _USE_SSH))


def _check_process_defaults(job_set: JobCollector, jobs: Sequence[Job]) -> None:
    """Report the keys of a process that only jobs with a runner inherit. In such a job itself, they are errors."""
    remote = [job for job in jobs if job.runner is not None]
    inherited: set[str] = set()
    for job in remote:
        for defaults in job_set.list_layers(job.name)[1:]:
            inherited.update(defaults.keys)
    for key in _PROCESS_SETTINGS:
        if key not in inherited:
            continue
        layers = ((job, _find_layer(job_set, job, (key,))) for job in remote)
        affected = [job for job, layer in layers if layer is not None and layer.is_defaults]
        hint = "write the variables under `environment`" if key == "env_file" else "set it where the runner works"
        _report(job_set, _advise((key,), f"`{key}` has no effect on a job with a runner", hint), affected, jobs)


def _check_reports(job_set: JobCollector, jobs: Sequence[Job], plugins: Plugins) -> None:
    """Report the reporters without a destination, and the limits without a reporter."""
    groups: dict[int, list[Job]] = {}
    for job in jobs:
        groups.setdefault(id(job.options.raw), []).append(job)
    found: dict[Problem, list[Job]] = {}
    for group in groups.values():
        options = group[0].options
        for hook in _HOOKS:
            for problem in _check_reporters(hook, options.raw.get(hook), plugins):
                found.setdefault(problem, []).extend(group)
        key = choose_hook_key(options, "onLate")
        if options.raw.get("sla") and options.raw.get("onLate") != {} and not _get(options, key, "report"):
            message = f"nobody is told of a breach of `sla`, because `{key}` has no reporter"
            hint = f"add `{key}.report`, or write `onLate: {{}}` if the log, the dashboard and the metrics are enough"
            for job in group:
                if (layer := _find_layer(job_set, job, ("sla",))) is not None:
                    job_set.report_once(layer, _advise(("sla",), message, hint))
    for problem, affected in found.items():
        _report(job_set, problem, affected, jobs)


def _check_reporters(key: str, hook: Json, plugins: Plugins) -> Iterator[Problem]:
    """Yield an advisory for each reporter that is off for lack of a key. An empty value turns it off on purpose."""
    report = hook.get("report") if isinstance(hook, dict) else None
    if not isinstance(report, dict):
        return
    for name, section in report.items():
        if name not in plugins.notifiers or not isinstance(section, dict) or not section or _has_blank(section):
            continue
        backend = plugins.notifiers[name].descriptor
        try:
            is_off = parse_notifier_settings(backend, section) is None
        except Exception:  # noqa: BLE001 - the check of the section has reported it
            continue
        if is_off:
            hint = f"complete it: {(backend.schema or {}).get('description', 'see the documentation of its plugin')}"
            yield _advise((key, "report", name), f"`{name}` sends nothing, because it has no destination", hint)


def _has_blank(value: Json) -> bool:
    if isinstance(value, dict):
        return not value or any(map(_has_blank, value.values()))
    return not (value.strip() if isinstance(value, str) else value not in (None, []))


def _report(
    job_set: JobCollector, problem: Problem, affected: Sequence[Job], jobs: Sequence[Job], *, in_defaults: bool = True
) -> None:
    """Report a key where it is written. A key of ``defaults`` is left out if it has an effect on one of ``jobs``."""
    inherited: dict[tuple[str, KeyPath], Layer] = {}
    for job in affected:
        if (layer := _find_layer(job_set, job, problem.path)) is None:
            continue
        if not layer.is_defaults:
            job_set.report_once(layer, problem)
        elif in_defaults:
            inherited[layer.document.file, layer.prefix] = layer
    if not inherited:
        return
    names = {job.name for job in affected}
    unaffected = [job for job in jobs if job.name not in names]
    # The jobs of crontabs are not checked, so an inherited key may have an effect on them.
    unaffected += (job for job in job_set.jobs if job.options.from_crontab)
    for job in unaffected:
        for layer in job_set.list_layers(job.name)[1:]:
            inherited.pop((layer.document.file, layer.prefix), None)
    for layer in inherited.values():
        job_set.report_once(layer, problem)


def _find_layer(job_set: JobCollector, job: Job, path: KeyPath) -> Layer | None:
    return next((layer for layer in job_set.list_layers(job.name) if layer.has(path)), None)


def _has_reporter(job: Job) -> bool:
    return any(_get(job.options, hook, "report") for hook in _HOOKS)


def check_notify(
    section: Mapping[str, Json], jobs: Collection[Job], sections: Collection[str], plugins: Plugins
) -> Iterator[Problem]:
    """Yield the advisories for the ``notify`` section, as it is written."""
    yield from _check_reporters("notify", dict(section), plugins)
    events = section.get("events")
    if not section.get("report"):
        if events:
            yield _advise(("notify",), "has no reporter, so nobody is told of the events", "add `report`")
    elif events is None and "cluster" not in sections and jobs and not any(map(_has_reporter, jobs)):
        message = "tells only of the daemon's own problems, and reports no jobs"
        yield _advise(("notify",), message, "for the failures of jobs, use `alert` under `sharedDefaults`")
    if not isinstance(events, list):
        return
    for i, event in enumerate(events):
        needed = _EVENT_SECTIONS.get(str(event).partition("_")[0], ())
        if needed and not any(name in sections for name in needed):
            message = f"this event never happens without `{needed[0]}`"
            yield _advise(("notify", "events", i), message, f"add a `{needed[0]}` section, or remove it")


def _advise(path: KeyPath, message: str, hint: str) -> Problem:
    return Problem(path, message, Severity.ADVISORY, hint=hint)
